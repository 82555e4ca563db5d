package reconciler

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/internal/lineage"
	"github.com/diarchy/diarchy/framework/internal/metadata"
	"github.com/diarchy/diarchy/framework/internal/registration"
	"github.com/diarchy/diarchy/framework/internal/resources"
	"github.com/diarchy/diarchy/framework/internal/supervisor"
	"github.com/diarchy/diarchy/framework/internal/survey"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/storage/sharedlog"
)

// Config is what a Reconciler needs of its node. framework.NodeConfig documents the settings.
type Config struct {
	ID   engine.NodeID
	Tick time.Duration

	Dir          *datadir.Dir
	SharedLog    *sharedlog.Log
	Identity     *identity.Identity
	Views        *view.Latest
	Gossip       *gossip.Listener
	Room         *resources.Watch
	Lineage      *lineage.Keeper
	Replicas     *supervisor.Supervisor
	Survey       *survey.Surveyor
	Catalogue    *metadata.Client
	Levels       *metadata.Levels
	Registration *registration.Registrar

	Changed *notify.Signal // raised when the node's replicas, cluster or registration change
	Log     *slog.Logger
}

// A Reconciler compares the node's replicas with the catalogue, and acts on the difference. One goroutine does that, and
// another erases the shared log.
type Reconciler struct {
	cfg       *Config
	leftovers *leftovers
	eraseWake chan struct{} // signals that a destroyed group's replica is gone
}

// New returns a Reconciler that has not started.
func New(c Config) *Reconciler {
	return &Reconciler{cfg: &c, leftovers: &leftovers{cfg: &c, unmarked: map[engine.UUID]bool{}}, eraseWake: make(chan struct{}, 1)}
}

// Start runs the reconciler. The function that it returns ends it and waits, and may be called again.
func (rc *Reconciler) Start(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { rc.run(ctx) })
	running.Go(func() { rc.eraseSharedLog(ctx) })
	return func() { cancel(); running.Wait() }
}

// run makes this node run the replicas that the catalogue places on it. It runs at
// each tick, and after each change of the catalogue or of gossip. It always compares the
// whole state, so a missed event does no harm.
func (rc *Reconciler) run(ctx context.Context) {
	tick := time.NewTicker(rc.cfg.Tick)
	defer tick.Stop()
	var kept *view.View
	for ctx.Err() == nil {
		views, own, members := rc.cfg.Views.Changed(), rc.cfg.Changed.Wait(), rc.cfg.Gossip.Changed()
		copied := rc.cfg.Lineage.Unsettled()
		if copied && !rc.cfg.Catalogue.Renew(ctx) { // what a clone's own catalogue says may long be over
			notify.Sleep(ctx, rc.cfg.Tick/4)
			continue
		}
		v := rc.cfg.Views.Get()
		if err := rc.cfg.Identity.PrepareLevel(v.State.FeatureLevel()); err != nil {
			rc.cfg.Log.Error("no replica can start before the cluster's feature level is stored", "err", err)
			notify.Sleep(ctx, rc.cfg.Tick)
			continue
		}
		// Store the catalogue only if each replica that it places on this node has a
		// group.json (see datadir.Dir.StoreView).
		if started := rc.startReplicas(v); started && v != kept {
			if err := rc.cfg.Dir.StoreView(v); err != nil {
				rc.cfg.Log.Error("the catalogue could not be stored", "err", err)
			} else {
				kept = v
			}
		}
		rc.stopReplicas(ctx, v)
		if copied {
			rc.settleClone(v)
		}
		rc.leftovers.sweep(ctx, v)
		rc.initCatalogue(ctx, v)
		rc.cfg.Registration.Register(ctx)
		select {
		case <-views:
		case <-own:
			// This loop itself may have caused the change. The pause limits how often it
			// runs.
			notify.Sleep(ctx, rc.cfg.Tick/20)
		case <-members:
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// startReplicas starts the replicas placed on this node. It returns false if a replica's
// record could not be written.
func (rc *Reconciler) startReplicas(v *view.View) bool {
	rc.startSystem(v)
	all := true
	for i := range v.State.Groups {
		all = rc.startPlaced(v.State, &v.State.Groups[i]) && all
	}
	return all
}

// stopReplicas calls reconcileReplica for each replica that runs on this node. Then it removes the
// data of destroyed groups.
func (rc *Reconciler) stopReplicas(ctx context.Context, v *view.View) {
	for _, r := range rc.cfg.Replicas.All().ByID {
		rc.reconcileReplica(ctx, v, r)
	}
	rc.removeDestroyed(ctx, v)
}

// startSystem starts this node's first replica of the system group. No catalogue exists
// yet that could place it.
func (rc *Reconciler) startSystem(v *view.View) {
	record, ok := rc.cfg.Identity.SystemRecord()
	if !ok || rc.cfg.Replicas.Get(record.Group.ID) != nil || v.Formed() {
		return
	}
	if old, err := rc.cfg.Dir.ReadGroup(record.Group.ID); old != nil || err != nil {
		return // the replica was removed from this node: otherwise OpenNode would have started it
	}
	rc.createReplica(record)
}

// startPlaced starts a group's replica if the catalogue places one on this node. It
// returns false if the replica's record could not be written.
func (rc *Reconciler) startPlaced(s *catalogue.State, g *catalogue.Group) bool {
	if !slices.Contains(g.Placed, rc.cfg.ID) || rc.cfg.Replicas.Get(g.ID) != nil {
		return true
	}
	old, err := rc.cfg.Dir.ReadGroup(g.ID)
	record := datadir.NewRecord(s, g)
	switch {
	case err != nil:
		// OpenNode starts a replica even if its record cannot be read. This replica is not
		// running. So this node was removed from the group earlier, and the data is from
		// before the removal.
		err = rc.cfg.Dir.SetAside(g.GroupInfo, "unreadable", err)
	case old == nil || rc.cfg.Dir.Volatile: // without a directory, an earlier replica has left no data
		if slices.Contains(g.Founders, rc.cfg.ID) && (g.Switch == nil || !g.Switch.ByMajority) {
			record.Founders, record.FirstEra = g.Founders, 0
		}
	case old.Group.Incarnation < g.Incarnation:
		// The group was recovered without this node, and this data is from before that
		// recovery.
		err = rc.cfg.Dir.SetAside(old.Group, fmt.Sprintf("incarnation-%d", old.Group.Incarnation), errLeftByRecovery)
	case old.Group.Incarnation > g.Incarnation:
		return true // the group was recovered on this node, and the catalogue will learn of the recovery soon
	default:
		record = *old
		record.Adopt(g, 0)
		record.Removed = false
	}
	if err != nil {
		rc.cfg.Log.Error("a replica cannot start", "group", g.Name, "err", err)
		return false
	}
	return rc.createReplica(record)
}

// createReplica stores a replica's record and starts the replica. It returns false if the
// record could not be written.
func (rc *Reconciler) createReplica(record datadir.Record) bool {
	if err := rc.cfg.Dir.WriteGroup(record); err != nil {
		rc.cfg.Log.Error("a replica cannot start", "group", record.Group.Name, "err", err)
		return false
	}
	rc.cfg.Log.Info("starting replica", "group", record.Group.Name, "id", record.Group.ID, "founds", len(record.Founders) > 0)
	rc.cfg.Replicas.Start(record)
	return true
}

var errLeftByRecovery = errors.New("the group was recovered without this replica")

// reconcileReplica stops a replica that should not run, and tells the catalogue of a
// recovery. A tombstone is the catalogue's record of a destroyed group: if the group has one,
// the replica is stopped. If the catalogue has neither the group nor a tombstone, there are two
// cases. Normally the replica keeps running, and the group is added to the catalogue again. But
// if its tombstone may have been dropped (see HasDestroyed), the replica is stopped and its
// data is kept.
func (rc *Reconciler) reconcileReplica(ctx context.Context, v *view.View, r *supervisor.Replica) {
	record := r.Record()
	switch t := v.State.Tombstone(r.GroupID); {
	case t == nil:
	case slices.Contains(t.Nodes, rc.cfg.ID):
		rc.cfg.Log.Info("the group was destroyed: its replica is removed", "group", t.Name)
		if g := r.Live(); g != nil {
			g.MarkDestroyed()
		}
		rc.cfg.Replicas.Stop(ctx, r)
		return
	default:
		rc.cfg.Log.Info("this node's replica was no longer a member when the group was destroyed: it is stopped and its data kept", "group", t.Name)
		rc.retire(ctx, r, record)
		return
	}
	g := v.ByID[r.GroupID]
	if g == nil && rc.cfg.Catalogue.HasDestroyed(ctx, v, record.Created) {
		rc.cfg.Log.Warn("the catalogue does not have this group: it was probably destroyed while this node was away, so its replica is stopped and its data kept",
			"group", record.Group.Name, "in", rc.cfg.Dir.GroupPath(r.GroupID))
		rc.retire(ctx, r, record)
		return
	}
	if g == nil && v.State.SiteOf(rc.cfg.ID) != catalogue.Active {
		rc.cfg.Log.Warn("the catalogue does not have this group: it was probably created after the other side had taken over, "+
			"so its replica is stopped and its data kept", "group", record.Group.Name, "in", rc.cfg.Dir.GroupPath(r.GroupID))
		rc.retire(ctx, r, record)
		return
	}
	if g == nil {
		rc.announceGroup(ctx, v, r)
		return
	}
	switch {
	case record.Group.Incarnation > g.Incarnation:
		rc.announceRecovery(ctx, r, record)
	case record.Group.Incarnation < g.Incarnation || !slices.Contains(g.Placed, rc.cfg.ID):
		rc.cfg.Log.Info("this node's replica is no longer a member: it is stopped and its data kept", "group", g.Name)
		rc.retire(ctx, r, record)
	case slices.Contains(g.Survivors, rc.cfg.ID):
		r.RecoverWith(g.Incarnation, g.Survivors)
		return
	case !slices.Equal(record.Group.Placed, g.Placed) || record.Group.UpgradedAt != g.UpgradedAt || record.Group.OnCrash != g.OnCrash ||
		g.Supersedes(&record.Group.Eras) && record.TakesEras(&g.Eras, r.Committed()):
		if err := r.ChangeRecord(func(now *datadir.Record) { now.Adopt(g, r.Committed()) }); err != nil {
			rc.cfg.Log.Error("a change of a group could not be stored", "group", g.Name, "err", err)
		}
		if rc.cfg.Replicas.All().ByName[g.Name] != r { // this replica was added to the table before its group's name was known
			rc.cfg.Replicas.Put(r)
		}
	case record.Group.Supersedes(&g.Eras):
		rc.announceEras(ctx, v, &record.Group)
	}
	if !g.System {
		rc.announceUpgrade(ctx, r, g)
		rc.reconcileQuota(ctx, r, g)
		rc.reconcileLimits(ctx, r, g)
	}
}

// retire stops a replica that is no longer a member. A failed replica would fail again
// with the same data, so its data is set aside: if the node is added again, the next
// replica starts empty.
func (rc *Reconciler) retire(ctx context.Context, r *supervisor.Replica, record datadir.Record) {
	why := r.Failure()
	rc.cfg.Replicas.Stop(ctx, r)
	delete(rc.leftovers.unmarked, r.GroupID)
	var err error
	switch {
	case engine.IsContradicted(why):
		err = rc.cfg.Dir.SetAside(record.Group, "contradicted", why) // unlike unfit data, this may be the only copy of a command
	case errors.Is(why, lineage.ErrReplicaClosed):
		err = rc.cfg.Dir.SetAside(record.Group, "old-copy", why) // this too, if the clone has served
	case why != nil:
		err = rc.cfg.Dir.SetAside(record.Group, "unfit", why)
	default:
		if err = r.ChangeRecord(func(now *datadir.Record) { now.Removed = true }); err != nil {
			rc.leftovers.unmarked[r.GroupID] = true
		}
	}
	if err != nil {
		rc.cfg.Log.Error("a removed replica could not be marked", "group", record.Group.Name, "err", err)
	}
}

// removeDestroyed removes the data of destroyed groups and tells the catalogue.
func (rc *Reconciler) removeDestroyed(ctx context.Context, v *view.View) {
	for _, t := range v.State.Destroyed {
		if !slices.Contains(t.Nodes, rc.cfg.ID) || rc.cfg.Replicas.Get(t.ID) != nil {
			continue
		}
		if err := rc.cfg.Dir.RemoveGroup(t.ID); err != nil {
			rc.cfg.Log.Error("the data of a destroyed group could not be removed", "group", t.Name, "err", err)
			continue
		}
		notify.Poke(rc.eraseWake)
		if _, err := rc.cfg.Catalogue.Propose(ctx, catalogue.Command{Op: catalogue.OpCleaned, ID: t.ID, Target: rc.cfg.ID}, nil); err != nil {
			rc.cfg.Log.Debug("the catalogue could not be told of the removal yet", "group", t.Name, "err", err)
		}
	}
}

// erasePause limits how often the shared log is overwritten while tenants come and go.
const erasePause = time.Minute

// eraseSharedLog removes the commands of destroyed groups, which a quiet node would never overwrite.
func (rc *Reconciler) eraseSharedLog(ctx context.Context) {
	for {
		select {
		case <-rc.eraseWake:
		case <-ctx.Done():
			return
		}
		if err := rc.cfg.SharedLog.Erase(ctx); err != nil { // the node reports a shared log that fails
			notify.Poke(rc.eraseWake)
		}
		notify.Sleep(ctx, erasePause)
	}
}

// initCatalogue writes the cluster's id into a new catalogue. Each node of the system
// group tries, and the first one succeeds.
func (rc *Reconciler) initCatalogue(ctx context.Context, v *view.View) {
	record, ok := rc.cfg.Identity.SystemRecord()
	if !ok || v.Formed() || !rc.cfg.Replicas.SystemIsLive() {
		return
	}
	cmd := catalogue.Command{Op: catalogue.OpInit, Cluster: rc.cfg.Identity.Cluster(), ID: record.Group.ID, Spec: &record.Group.GroupSpec,
		Nodes: record.Group.Placed, Level: rc.cfg.Levels.Initial(ctx, record.Group.Placed)}
	if _, err := rc.cfg.Catalogue.Propose(ctx, cmd, nil); err != nil {
		rc.cfg.Log.Warn("the catalogue could not be initialized", "err", err)
	}
}

// settleClone tells a node that was found to be a clone what an operator has done to its replicas. The view must be the
// present catalogue, and the replicas that it does not place here must have been stopped.
func (rc *Reconciler) settleClone(v *view.View) {
	places := lineage.Places{Groups: slices.Collect(rc.cfg.Replicas.IDs())}
	for _, g := range v.ByID {
		if m := g.Move; slices.Contains(g.Placed, rc.cfg.ID) {
			places.Groups = append(places.Groups, g.ID)
		} else if m != nil && m.InPlace() && m.To == rc.cfg.ID {
			places.Replacing = true
		}
	}
	if err := rc.cfg.Lineage.Settle(places); err != nil {
		rc.cfg.Log.Error("it could not be stored that a replica of this copy was replaced", "err", err)
	}
}

package framework

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/lineage"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
)

// reconciler is the part of a node that compares the node's replicas with the catalogue, and acts on
// the difference. Only its method "start" is called from outside.
type reconciler struct {
	nodeEnv
	replicas     *replicaSet
	catalogue    *catalogueClient
	registration *registration
	levels       *levels
	leftovers    *leftovers
}

// start runs the reconciler. The function that it returns ends it and waits, and may be called again.
func (rc *reconciler) start(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() { defer close(done); rc.run(ctx) }()
	return func() { cancel(); <-done }
}

// run makes this node run the replicas that the catalogue places on it. It runs at
// each tick, and after each change of the catalogue or of gossip. It always compares the
// whole state, so a missed event does no harm.
func (rc *reconciler) run(ctx context.Context) {
	tick := time.NewTicker(rc.cfg.Tick)
	defer tick.Stop()
	var kept *view.View
	for ctx.Err() == nil {
		views, own, members := rc.views.Changed(), rc.changed.Wait(), rc.gossip.Changed()
		copied := rc.lineage.Unsettled()
		if copied && !rc.catalogue.renew(ctx) { // what the copy's own catalogue says may long be over
			notify.Sleep(ctx, rc.cfg.Tick/4)
			continue
		}
		v := rc.views.Get()
		if err := rc.identity.prepareLevel(v.State.FeatureLevel()); err != nil {
			rc.log.Error("no replica can start before the cluster's feature level is stored", "err", err)
			notify.Sleep(ctx, rc.cfg.Tick)
			continue
		}
		// Store the catalogue only if each replica that it places on this node has a
		// group.json (see datadir.Dir.StoreView).
		if started := rc.startReplicas(v); started && v != kept {
			if err := rc.dir.StoreView(v); err != nil {
				rc.log.Error("the catalogue could not be stored", "err", err)
			} else {
				kept = v
			}
		}
		rc.stopReplicas(ctx, v)
		if copied {
			rc.settleCopy(v)
		}
		rc.leftovers.sweep(ctx, v)
		rc.initCatalogue(ctx, v)
		rc.registration.register(ctx)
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
func (rc *reconciler) startReplicas(v *view.View) bool {
	rc.startSystem(v)
	all := true
	for i := range v.State.Groups {
		all = rc.startPlaced(&v.State.Groups[i]) && all
	}
	return all
}

// stopReplicas calls reconcileReplica for each replica that runs on this node. Then it removes the
// data of destroyed groups.
func (rc *reconciler) stopReplicas(ctx context.Context, v *view.View) {
	for _, r := range rc.replicas.all().byID {
		rc.reconcileReplica(ctx, v, r)
	}
	rc.removeDestroyed(ctx, v)
}

// startSystem starts this node's first replica of the system group. No catalogue exists
// yet that could place it.
func (rc *reconciler) startSystem(v *view.View) {
	record, ok := rc.identity.systemRecord()
	if !ok || rc.replicas.get(record.Group.ID) != nil || v.Formed() {
		return
	}
	if old, err := rc.dir.ReadGroup(record.Group.ID); old != nil || err != nil {
		return // the replica was removed from this node: otherwise OpenNode would have started it
	}
	rc.createReplica(record)
}

// startPlaced starts a group's replica if the catalogue places one on this node. It
// returns false if the replica's record could not be written.
func (rc *reconciler) startPlaced(g *catalogue.Group) bool {
	if !slices.Contains(g.Placed, rc.cfg.ID) || rc.replicas.get(g.ID) != nil {
		return true
	}
	old, err := rc.dir.ReadGroup(g.ID)
	record := datadir.Record{Group: g.GroupInfo, Created: g.Created}
	switch {
	case err != nil:
		// OpenNode starts a replica even if its record cannot be read. This replica is not
		// running. So this node was removed from the group earlier, and the data is from
		// before the removal.
		err = rc.dir.SetAside(g.GroupInfo, "unreadable", err)
	case old == nil || rc.dir.Volatile: // without a directory, an earlier replica has left no data
		if slices.Contains(g.Founders, rc.cfg.ID) {
			record.Founders = g.Founders
		}
	case old.Group.Incarnation < g.Incarnation:
		// The group was recovered without this node, and this data is from before that
		// recovery.
		err = rc.dir.SetAside(old.Group, fmt.Sprintf("incarnation-%d", old.Group.Incarnation), errLeftByRecovery)
	case old.Group.Incarnation > g.Incarnation:
		return true // the group was recovered on this node, and the catalogue will learn of the recovery soon
	default:
		record = *old
		record.Adopt(g, 0)
		record.Removed = false
	}
	if err != nil {
		rc.log.Error("a replica cannot start", "group", g.Name, "err", err)
		return false
	}
	return rc.createReplica(record)
}

// createReplica stores a replica's record and starts the replica. It returns false if the
// record could not be written.
func (rc *reconciler) createReplica(record datadir.Record) bool {
	if err := rc.dir.WriteGroup(record); err != nil {
		rc.log.Error("a replica cannot start", "group", record.Group.Name, "err", err)
		return false
	}
	rc.log.Info("starting replica", "group", record.Group.Name, "id", record.Group.ID, "founds", len(record.Founders) > 0)
	rc.replicas.start(record)
	return true
}

var errLeftByRecovery = errors.New("the group was recovered without this replica")

// reconcileReplica stops a replica that should not run, and tells the catalogue of a
// recovery. A tombstone is the catalogue's record of a destroyed group: if the group has one,
// the replica is stopped. If the catalogue has neither the group nor a tombstone, there are two
// cases. Normally the replica keeps running, and the group is added to the catalogue again. But
// if its tombstone may have been dropped (see hasDestroyed), the replica is stopped and its
// data is kept.
func (rc *reconciler) reconcileReplica(ctx context.Context, v *view.View, r *hosted) {
	record := r.Record()
	switch t := v.State.Tombstone(r.id); {
	case t == nil:
	case slices.Contains(t.Nodes, rc.cfg.ID):
		rc.log.Info("the group was destroyed: its replica is removed", "group", t.Name)
		if g := r.live.Load(); g != nil {
			g.MarkDestroyed()
		}
		rc.replicas.stop(ctx, r)
		return
	default:
		rc.log.Info("this node's replica was no longer a member when the group was destroyed: it is stopped and its data kept", "group", t.Name)
		rc.retire(ctx, r, record)
		return
	}
	g := v.ByID[r.id]
	if g == nil && rc.catalogue.hasDestroyed(ctx, v, record.Created) {
		rc.log.Warn("the catalogue does not have this group: it was probably destroyed while this node was away, so its replica is stopped and its data kept",
			"group", record.Group.Name, "in", rc.dir.GroupPath(r.id))
		rc.retire(ctx, r, record)
		return
	}
	if g == nil && v.State.SiteOf(rc.cfg.ID) != catalogue.Active {
		rc.log.Warn("the catalogue does not have this group: it was probably created after the other side had taken over, "+
			"so its replica is stopped and its data kept", "group", record.Group.Name, "in", rc.dir.GroupPath(r.id))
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
		rc.log.Info("this node's replica is no longer a member: it is stopped and its data kept", "group", g.Name)
		rc.retire(ctx, r, record)
	case slices.Contains(g.Survivors, rc.cfg.ID):
		r.recoverWith(g.Incarnation, g.Survivors)
		return
	case !slices.Equal(record.Group.Placed, g.Placed) || record.Group.UpgradedAt != g.UpgradedAt || record.Group.OnCrash != g.OnCrash ||
		g.Supersedes(&record.Group.Eras) && record.TakesEras(&g.Eras, r.applied()):
		if err := r.ChangeRecord(func(now *datadir.Record) { now.Adopt(g, r.applied()) }); err != nil {
			rc.log.Error("a change of a group could not be stored", "group", g.Name, "err", err)
		}
		if rc.replicas.all().byName[g.Name] != r { // this replica was added to the table before its group's name was known
			rc.replicas.put(r)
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
func (rc *reconciler) retire(ctx context.Context, r *hosted, record datadir.Record) {
	why := r.failure()
	rc.replicas.stop(ctx, r)
	delete(rc.leftovers.unmarked, r.id)
	var err error
	switch {
	case engine.IsContradicted(why):
		err = rc.dir.SetAside(record.Group, "contradicted", why) // unlike unfit data, this may be the only copy of a command
	case errors.Is(why, lineage.ErrReplicaClosed):
		err = rc.dir.SetAside(record.Group, "old-copy", why) // this too, if the copy has served
	case why != nil:
		err = rc.dir.SetAside(record.Group, "unfit", why)
	default:
		if err = r.ChangeRecord(func(now *datadir.Record) { now.Removed = true }); err != nil {
			rc.leftovers.unmarked[r.id] = true
		}
	}
	if err != nil {
		rc.log.Error("a removed replica could not be marked", "group", record.Group.Name, "err", err)
	}
}

// announceRecovery tells the catalogue which members a group has after a recovery. Only
// the group's leader does this, because a group without a leader has not recovered yet.
func (rc *reconciler) announceRecovery(ctx context.Context, r *hosted, record datadir.Record) {
	if !leads(r.live.Load()) {
		return
	}
	members := record.Recovered
	if len(members) == 0 {
		members = record.Group.Placed
	}
	cmd := catalogue.Command{Op: catalogue.OpIncarnation, ID: r.id, Incarnation: record.Group.Incarnation, Nodes: members}
	if rc.views.Get().State.FeatureLevel() >= level.Eras {
		cmd.Spec, cmd.Eras = &record.Group.GroupSpec, &record.Group.Eras
	}
	if _, err := rc.catalogue.propose(ctx, cmd, nil); err != nil {
		rc.log.Warn("the catalogue could not be told of the recovery yet", "group", record.Group.Name, "err", err)
	}
}

// removeDestroyed removes the data of destroyed groups and tells the catalogue.
func (rc *reconciler) removeDestroyed(ctx context.Context, v *view.View) {
	for _, t := range v.State.Destroyed {
		if !slices.Contains(t.Nodes, rc.cfg.ID) || rc.replicas.get(t.ID) != nil {
			continue
		}
		if err := rc.dir.RemoveGroup(t.ID); err != nil {
			rc.log.Error("the data of a destroyed group could not be removed", "group", t.Name, "err", err)
			continue
		}
		if _, err := rc.catalogue.propose(ctx, catalogue.Command{Op: catalogue.OpCleaned, ID: t.ID, Target: rc.cfg.ID}, nil); err != nil {
			rc.log.Debug("the catalogue could not be told of the removal yet", "group", t.Name, "err", err)
		}
	}
}

// initCatalogue writes the cluster's id into a new catalogue. Each node of the system
// group tries, and the first one succeeds.
func (rc *reconciler) initCatalogue(ctx context.Context, v *view.View) {
	record, ok := rc.identity.systemRecord()
	if !ok || v.Formed() || !rc.replicas.systemIsLive() {
		return
	}
	cmd := catalogue.Command{Op: catalogue.OpInit, Cluster: rc.identity.cluster(), ID: record.Group.ID, Spec: &record.Group.GroupSpec,
		Nodes: record.Group.Placed, Level: rc.levels.first(ctx, record.Group.Placed)}
	if _, err := rc.catalogue.propose(ctx, cmd, nil); err != nil {
		rc.log.Warn("the catalogue could not be initialized", "err", err)
	}
}

// announceGroup adds a running group to a catalogue that has lost it. That happens when the
// system group is recovered without its last commands, or when an earlier release has replaced
// the catalogue by a backup. Only the group's leader does this. The new entry must have the same
// members and feature level as the group, because the nodes change a group that differs from its
// entry. If such an entry is impossible, announceGroup only logs a warning.
func (rc *reconciler) announceGroup(ctx context.Context, v *view.View, r *hosted) {
	g := r.live.Load()
	if g == nil || r.id == rc.identity.systemID() || !v.Formed() {
		return
	}
	status, info := g.EngineStatus(), r.info()
	if status.Role != engine.RoleLeader {
		return
	}
	spec, members := info.GroupSpec, service.SortedIDs(memberIDs(status.Membership))
	spec.Machine, spec.Quota, spec.Limits, spec.Nodes = info.OriginalMachine(), info.OriginalQuota(), info.OriginalLimits(), nil
	gone := slices.ContainsFunc(members, func(id engine.NodeID) bool {
		return v.Nodes[id] == nil || !v.Nodes[id].MayVote()
	})
	if gone || len(members) != spec.Replicas || max(1, info.Level) != v.State.FeatureLevel() || v.ByName[spec.Name] != nil {
		r.unlisted.Do(func() {
			rc.log.Warn("the catalogue does not have this group, and it cannot be added as it is: save a backup of it, and restore that into a new group", "group", spec.Name, "id", r.id)
		})
		return
	}
	cmd := catalogue.Command{Op: catalogue.OpCreate, ID: r.id, Spec: &spec, Nodes: members}
	if _, err := rc.catalogue.propose(ctx, cmd, nil); err != nil {
		rc.log.Warn("the catalogue could not be told of a group that it lacks yet", "group", spec.Name, "err", err)
	}
}

// announceUpgrade records a group's latest upgrade in the catalogue, if this node leads the
// group.
func (rc *reconciler) announceUpgrade(ctx context.Context, r *hosted, g *catalogue.Group) {
	live := r.live.Load()
	if live == nil {
		return
	}
	switch m := live.Status().Machine; {
	case m.UpgradedAt > g.UpgradedAt && leads(live):
		rc.catalogue.tellUpgrade(ctx, &g.GroupInfo, m)
	case lacksUpgrade(m, g) && m.State == "running" && leads(live):
		rc.announceLostUpgrade(ctx, live, g)
	}
}

func lacksUpgrade(m service.MachineStatus, g *catalogue.Group) bool {
	return m.UpgradedAt < g.UpgradedAt || m.UpgradedAt == g.UpgradedAt && m.UpgradedAt != 0 && m.Machine != g.Machine
}

// announceLostUpgrade corrects a catalogue that has an upgrade which the group has lost in a recovery. The catalogue hears only of
// committed ones. So a leader that has executed all that was committed afterwards, and lacks it, is not merely behind.
func (rc *reconciler) announceLostUpgrade(ctx context.Context, live *replica.Group, g *catalogue.Group) {
	if rc.views.Get().State.FeatureLevel() < level.Reverts {
		return
	}
	wait, cancel := context.WithTimeout(ctx, rc.cfg.Tick)
	defer cancel()
	m, err := live.ConfirmedMachine(wait)
	if err != nil || !lacksUpgrade(m, g) {
		return
	}
	cmd := catalogue.Command{Op: catalogue.OpUpgrade, ID: g.ID, Machine: m.Machine, At: m.UpgradedAt, Lost: g.UpgradedAt}
	if _, err := rc.catalogue.propose(ctx, cmd, nil); err != nil {
		rc.log.Warn("the catalogue could not be told yet that the group has lost an upgrade", "group", g.Name, "err", err)
	}
}

// announceEras tells a catalogue that has lost some of a group's switches.
func (rc *reconciler) announceEras(ctx context.Context, v *view.View, own *service.GroupInfo) {
	if v.State.Number < own.ErasAt { // this copy is old: after a recovery the numbers are higher than before
		return
	}
	cmd := catalogue.Command{Op: catalogue.OpSwitch, Stage: catalogue.Reached, ID: own.ID, Incarnation: own.Incarnation, Spec: &own.GroupSpec, Eras: &own.Eras}
	if _, err := rc.catalogue.propose(ctx, cmd, nil); err != nil {
		rc.log.Debug("the catalogue could not be told of a switch of engines yet", "group", own.Name, "err", err)
	}
}

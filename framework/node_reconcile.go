package framework

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/files/durable"
)

// reconcile makes this node run the replicas that the catalogue places on it. It runs at
// each tick, and after each change of the catalogue or of gossip. It always compares the
// whole state, so a missed event does no harm.
func (n *Node) reconcile(ctx context.Context) {
	tick := time.NewTicker(n.cfg.Tick)
	defer tick.Stop()
	var silent time.Time
	var kept *catalogueView
	for {
		views, own, members := n.views.wait(), n.changed.Wait(), n.membersChanged()
		v := n.views.get()
		if err := n.prepareLevel(v.state.FeatureLevel()); err != nil {
			n.log.Error("no replica can start before the cluster's feature level is stored", "err", err)
			n.sleep(ctx, n.cfg.Tick)
			continue
		}
		// Store the catalogue only if each replica that it places on this node has a
		// group.json (see viewRecord.Hosted).
		if started := n.startReplicas(v); started && v != kept {
			if err := n.storeView(v); err != nil {
				n.log.Error("the catalogue could not be stored", "err", err)
			} else {
				kept = v
			}
		}
		n.stopReplicas(ctx, v)
		n.initCatalogue(ctx, v)
		n.register(ctx, &silent)
		select {
		case <-views:
		case <-own:
			// reconcile itself may have caused the change. The pause limits how often it
			// runs.
			n.sleep(ctx, n.cfg.Tick/20)
		case <-members:
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

func (n *Node) membersChanged() <-chan struct{} {
	if n.cfg.MembersChanged == nil {
		return nil
	}
	return n.cfg.MembersChanged()
}

// startReplicas starts the replicas placed on this node. It returns false if a replica's
// record could not be written.
func (n *Node) startReplicas(v *catalogueView) bool {
	n.startSystem(v)
	all := true
	for i := range v.state.Groups {
		all = n.startPlaced(&v.state.Groups[i]) && all
	}
	return all
}

// stopReplicas calls reconcileReplica for each replica that runs on this node. Then it removes the
// data of destroyed groups.
func (n *Node) stopReplicas(ctx context.Context, v *catalogueView) {
	for _, r := range n.table.Load().byID {
		n.reconcileReplica(ctx, v, r)
	}
	n.removeDestroyed(ctx, v)
}

// startSystem starts this node's first replica of the system group. No catalogue exists
// yet that could place it.
func (n *Node) startSystem(v *catalogueView) {
	record, ok := n.systemRecord()
	if !ok || n.replica(record.Group.ID) != nil || v.state.Cluster != (engine.UUID{}) {
		return
	}
	if old, err := n.groupRecord(record.Group.ID); old != nil || err != nil {
		return // the replica was removed from this node: otherwise OpenNode would have started it
	}
	n.createReplica(record)
}

// startPlaced starts a group's replica if the catalogue places one on this node. It
// returns false if the replica's record could not be written.
func (n *Node) startPlaced(g *catalogue.Group) bool {
	if !slices.Contains(g.Placed, n.cfg.ID) || n.replica(g.ID) != nil {
		return true
	}
	old, err := n.groupRecord(g.ID)
	record := groupRecord{Group: g.GroupInfo, Created: g.Created}
	switch {
	case err != nil:
		// OpenNode starts a replica even if its record cannot be read. This replica is not
		// running. So this node was removed from the group earlier, and the data is from
		// before the removal.
		if err := n.setAside(g.GroupInfo, "unreadable", err); err != nil {
			n.log.Error("a replica cannot start", "group", g.Name, "err", err)
			return false
		}
	case old == nil:
		if slices.Contains(g.Founders, n.cfg.ID) {
			record.Founders = g.Founders
		}
	case old.Group.Incarnation < g.Incarnation:
		// The group was recovered without this node, and this data is from before that
		// recovery.
		if err := n.setAside(old.Group, fmt.Sprintf("incarnation-%d", old.Group.Incarnation), errLeftByRecovery); err != nil {
			n.log.Error("a replica cannot start", "group", g.Name, "err", err)
			return false
		}
	case old.Group.Incarnation > g.Incarnation:
		return true // the group was recovered on this node, and the catalogue will learn of the recovery soon
	default:
		record = *old
		record.Group, record.Created, record.Removed = g.GroupInfo, g.Created, false
	}
	return n.createReplica(record)
}

// createReplica stores a replica's record and starts the replica. It returns false if the
// record could not be written.
func (n *Node) createReplica(record groupRecord) bool {
	if n.cfg.DataDir != "" {
		if err := writeGroupRecord(n.cfg.DataDir, record); err != nil {
			n.log.Error("a replica cannot start", "group", record.Group.Name, "err", err)
			return false
		}
	}
	n.log.Info("starting replica", "group", record.Group.Name, "id", record.Group.ID, "founds", len(record.Founders) > 0)
	n.start(record)
	return true
}

// groupRecord reads the record of a group's replica; nil if there is none.
func (n *Node) groupRecord(id engine.UUID) (*groupRecord, error) {
	if n.cfg.DataDir == "" {
		return nil, nil
	}
	return loadGroupRecord(n.cfg.DataDir, id)
}

var errLeftByRecovery = errors.New("the group was recovered without this replica")

// setAside renames the directory of a replica that can never run again, and logs the
// reason. The given suffix becomes part of the new name. If the group is placed on this
// node again, its new replica starts empty.
func (n *Node) setAside(g service.GroupInfo, as string, why error) error {
	from := groupPath(n.cfg.DataDir, g.ID)
	if !exists(from) {
		return nil
	}
	to := from + "." + as
	for i := 2; exists(to); i++ {
		to = fmt.Sprintf("%s.%s.%d", from, as, i)
	}
	n.log.Warn("a replica's data is set aside", "group", g.Name, "in", to, "why", why)
	if err := os.Rename(from, to); err != nil {
		return fmt.Errorf("set the old data aside: %w", err)
	}
	return durable.SyncDir(filepath.Join(n.cfg.DataDir, groupsDir))
}

// reconcileReplica stops a replica that should not run, and tells the catalogue of a
// recovery. A tombstone is the catalogue's record of a destroyed group: if the group has one,
// the replica is stopped. If the catalogue has neither the group nor a tombstone, there are two
// cases. Normally the replica keeps running, and the group is added to the catalogue again. But
// if the group is so old that its tombstone may have been dropped, the replica is stopped and its
// data is kept.
func (n *Node) reconcileReplica(ctx context.Context, v *catalogueView, r *hosted) {
	if t := v.state.Tombstone(r.id); t != nil {
		n.log.Info("the group was destroyed: its replica is removed", "group", t.Name)
		n.stopReplica(ctx, r)
		return
	}
	r.mu.Lock()
	record := r.record
	r.mu.Unlock()
	g := v.byID[r.id]
	if g == nil && v.state.MayBeDestroyed(record.Created) {
		n.log.Warn("the catalogue does not have this group: it was probably destroyed while this node was away, so its replica is stopped and its data kept",
			"group", record.Group.Name, "in", groupPath(n.cfg.DataDir, r.id))
		n.retire(ctx, r, record)
		return
	}
	if g == nil {
		n.announceGroup(ctx, v, r)
		return
	}
	switch {
	case record.Group.Incarnation > g.Incarnation:
		n.announceRecovery(ctx, r, record)
	case record.Group.Incarnation < g.Incarnation || !slices.Contains(g.Placed, n.cfg.ID):
		n.log.Info("this node's replica is no longer a member: it is stopped and its data kept", "group", g.Name)
		n.retire(ctx, r, record)
	case !slices.Equal(record.Group.Placed, g.Placed) || record.Group.UpgradedAt != g.UpgradedAt:
		record.Group, record.Created = g.GroupInfo, g.Created
		if err := r.writeRecord(record); err != nil {
			n.log.Error("a change of a group could not be stored", "group", g.Name, "err", err)
		}
		if n.table.Load().byName[g.Name] != r { // this replica was added to the table before its group's name was known
			n.table.Store(n.table.Load().with(r, true))
		}
	}
	if !g.System {
		n.announceUpgrade(ctx, r, g)
	}
}

// retire stops a replica that is no longer a member. A failed replica would fail again
// with the same data, so its data is set aside: if the node is added again, the next
// replica starts empty.
func (n *Node) retire(ctx context.Context, r *hosted, record groupRecord) {
	why := r.failure()
	n.stopReplica(ctx, r)
	var err error
	switch {
	case n.cfg.DataDir != "" && engine.IsContradicted(why):
		err = n.setAside(record.Group, "contradicted", why) // unlike unfit data, this may be the only copy of a command
	case n.cfg.DataDir != "" && why != nil:
		err = n.setAside(record.Group, "unfit", why)
	default:
		record.Removed = true
		err = r.writeRecord(record)
	}
	if err != nil {
		n.log.Error("a removed replica could not be marked", "group", record.Group.Name, "err", err)
	}
}

// dropTimeout is the time limit of the context with which stopReplica stops a replica.
const dropTimeout = 3 * time.Second

// stopReplica takes a replica out of the table, stops it and waits until it has ended.
func (n *Node) stopReplica(ctx context.Context, r *hosted) {
	ctx, cancel := context.WithTimeout(ctx, dropTimeout)
	defer cancel()
	n.table.Store(n.table.Load().with(r, false))
	r.halt(ctx)
	<-r.done
	n.changed.Raise()
}

// announceRecovery tells the catalogue which members a group has after a recovery. Only
// the group's leader does this, because a group without a leader has not recovered yet.
func (n *Node) announceRecovery(ctx context.Context, r *hosted, record groupRecord) {
	g, err := r.running()
	if err != nil || g.EngineStatus().Role != engine.RoleLeader {
		return
	}
	members := record.Recovered
	if len(members) == 0 {
		members = record.Group.Placed
	}
	cmd := catalogue.Command{Op: catalogue.OpIncarnation, ID: r.id, Incarnation: record.Group.Incarnation, Nodes: members}
	if _, err := n.proposeCatalogue(ctx, cmd, nil); err != nil {
		n.log.Warn("the catalogue could not be told of the recovery yet", "group", record.Group.Name, "err", err)
	}
}

// removeDestroyed removes the data of destroyed groups and tells the catalogue.
func (n *Node) removeDestroyed(ctx context.Context, v *catalogueView) {
	for _, t := range v.state.Destroyed {
		if !slices.Contains(t.Nodes, n.cfg.ID) || n.replica(t.ID) != nil {
			continue
		}
		if n.cfg.DataDir != "" {
			if err := os.RemoveAll(groupPath(n.cfg.DataDir, t.ID)); err != nil {
				n.log.Error("the data of a destroyed group could not be removed", "group", t.Name, "err", err)
				continue
			}
		}
		if _, err := n.proposeCatalogue(ctx, catalogue.Command{Op: catalogue.OpCleaned, ID: t.ID, Target: n.cfg.ID}, nil); err != nil {
			n.log.Debug("the catalogue could not be told of the removal yet", "group", t.Name, "err", err)
		}
	}
}

// initCatalogue writes the cluster's id into a new catalogue. Each node of the system
// group tries, and the first one succeeds.
func (n *Node) initCatalogue(ctx context.Context, v *catalogueView) {
	record, ok := n.systemRecord()
	if !ok || v.state.Cluster != (engine.UUID{}) || !n.systemIsLive() {
		return
	}
	cmd := catalogue.Command{Op: catalogue.OpInit, Cluster: n.Cluster(), ID: record.Group.ID, Spec: &record.Group.GroupSpec,
		Nodes: record.Group.Placed, Level: n.firstLevel(ctx, record.Group.Placed)}
	if _, err := n.proposeCatalogue(ctx, cmd, nil); err != nil {
		n.log.Warn("the catalogue could not be initialized", "err", err)
	}
}

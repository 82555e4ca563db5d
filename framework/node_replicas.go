package framework

import (
	"context"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/room"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// replicaSet is the part of a node that holds its replicas.
//
// Invariants:
//   - a replicaTable is never modified: a changed copy replaces it in the field "table". At
//     first only OpenNode does this, then only the reconciler;
//   - each replica in "table" is running, being opened, or waiting to be opened again.
type replicaSet struct {
	*replicaHost
	table atomic.Pointer[replicaTable]
}

func newReplicaSet() *replicaSet {
	rs := new(replicaSet)
	rs.table.Store(&replicaTable{})
	return rs
}

// replicaTable holds the replicas of this node.
type replicaTable struct {
	byID   map[engine.UUID]*hosted
	byName map[string]*hosted
}

// with returns a copy of the table. If the parameter "in" is true, the copy contains r,
// otherwise it does not.
func (t *replicaTable) with(r *hosted, in bool) *replicaTable {
	all := make([]*hosted, 0, len(t.byID)+1)
	for id, x := range t.byID {
		if id != r.id {
			all = append(all, x)
		}
	}
	if in {
		all = append(all, r)
	}
	return newReplicaTable(all)
}

func newReplicaTable(all []*hosted) *replicaTable {
	t := &replicaTable{byID: make(map[engine.UUID]*hosted, len(all)), byName: make(map[string]*hosted, len(all))}
	for _, r := range all {
		t.byID[r.id], t.byName[r.info().Name] = r, r
	}
	return t
}

// all returns the replicas that the node has now.
func (rs *replicaSet) all() *replicaTable { return rs.table.Load() }

// get returns a group's replica, or nil.
func (rs *replicaSet) get(id engine.UUID) *hosted { return rs.all().byID[id] }

// live returns a group's replica if it takes requests, or nil.
func (rs *replicaSet) live(id engine.UUID) *replica.Group {
	if r := rs.get(id); r != nil {
		return r.live.Load()
	}
	return nil
}

// put enters a replica into the table, under the name that its group has now.
func (rs *replicaSet) put(r *hosted) { rs.table.Store(rs.all().with(r, true)) }

// start puts a replica in the table and runs it.
func (rs *replicaSet) start(record datadir.Record) {
	r := rs.newReplica(record)
	rs.put(r)
	go r.run(rs.ctx, func() {})
	rs.changed.Raise()
}

// dropTimeout is the time that the method "stop" gives a replica to close in order.
const dropTimeout = 3 * time.Second

// stop takes a replica out of the table, stops it and waits until it has ended.
func (rs *replicaSet) stop(ctx context.Context, r *hosted) {
	ctx, cancel := context.WithTimeout(ctx, dropTimeout)
	defer cancel()
	rs.table.Store(rs.all().with(r, false))
	r.halt(ctx)
	<-r.done
	rs.changed.Raise()
}

// close stops all replicas at the same time, and waits until they have ended.
func (rs *replicaSet) close(ctx context.Context) {
	replicas := rs.all().byID
	for _, r := range replicas {
		r.halt(ctx)
	}
	for _, r := range replicas {
		<-r.done
	}
}

// led returns this node's replicas that lead their groups, sorted by the groups' names.
func (rs *replicaSet) led() []*hosted {
	var out []*hosted
	for _, r := range rs.all().byID {
		if leads(r.live.Load()) {
			out = append(out, r)
		}
	}
	slices.SortFunc(out, func(a, b *hosted) int { return strings.Compare(a.info().Name, b.info().Name) })
	return out
}

// membership returns a group's members as this node's replica knows them; none if it does not run.
func (rs *replicaSet) membership(id engine.UUID) engine.Membership {
	if g := rs.live(id); g != nil {
		return g.EngineStatus().Membership
	}
	return engine.Membership{}
}

// leads reports whether a replica leads its group. It may be nil.
func leads(g *replica.Group) bool { return g != nil && g.EngineStatus().Role == engine.RoleLeader }

func (rs *replicaSet) leadsSystem() bool { return leads(rs.live(rs.identity.systemID())) }

// systemIsLive reports whether this node's replica of the system group hears from a
// leader.
func (rs *replicaSet) systemIsLive() bool {
	r := rs.get(rs.identity.systemID())
	if r == nil {
		return false
	}
	g := r.live.Load()
	if g == nil || r.leftBehindBy() != "" {
		return false
	}
	s := g.EngineStatus()
	_, member := s.Membership.Find(rs.cfg.ID)
	return s.Leader != "" && s.Err == nil && member
}

// systemIncarnation returns the incarnation of the system group: from this node's
// replica, or else from the newest catalogue.
func (rs *replicaSet) systemIncarnation() uint32 {
	if r := rs.get(rs.identity.systemID()); r != nil {
		return r.info().Incarnation
	}
	return rs.views.Get().Incarnation
}

// giveUpRoom makes the replicas get rid of what they can, while this node is short, and its leaders while
// another is. They take their snapshots one after the other, and in a fifth of the time at most.
func (rs *replicaSet) giveUpRoom(ctx context.Context) {
	for rs.room.AwaitShortage(ctx, func() bool { return len(rs.room.Shortages()) > 0 }) {
		began, short := time.Now(), len(rs.room.Lacking()) > 0
		for _, h := range rs.all().byID {
			if g := h.live.Load(); g != nil && ctx.Err() == nil && (short || leads(g)) {
				room.AwaitDisk(ctx, func() { g.GiveUpRoom(ctx, rs.room.DiskNow().Free) }) // the snapshot of the replica before may have changed it
			}
		}
		notify.Sleep(ctx, max(time.Second, 4*time.Since(began)))
	}
}

// IDs implements room.Replicas.
func (rs *replicaSet) IDs() iter.Seq[engine.UUID] { return maps.Keys(rs.all().byID) }

// groups yields the replicas' groups, as their records have them.
func (rs *replicaSet) groups(yield func(service.GroupInfo) bool) {
	for _, r := range rs.all().byID {
		if !yield(r.info()) {
			return
		}
	}
}

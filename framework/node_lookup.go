package framework

import (
	"context"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

// target is the group that a request is for, and this node's replica of that group, if it
// is running.
type target struct {
	info  *service.GroupInfo // shared: do not modify
	local *replica.Group
}

// resolve finds a group by name: in the catalogue, or among this node's replicas while
// the node has no catalogue yet. For an unknown name it first fetches the newest
// catalogue, because the group may have just been created.
func (n *Node) resolve(ctx context.Context, name string) (target, error) {
	if t, ok := n.lookup(name); ok {
		return t, nil
	}
	n.fetchView(ctx)
	if t, ok := n.lookup(name); ok {
		return t, nil
	}
	switch {
	case n.Cluster() == (engine.UUID{}):
		return target{}, engine.ErrNoQuorum.Because("this node has not formed or joined a cluster yet, so it does not know whether group %q exists", name)
	case n.views.get().state.Cluster == (engine.UUID{}):
		return target{}, engine.ErrNoQuorum.Because("this node has not seen the catalogue yet, so it does not know whether group %q exists", name)
	}
	return target{}, engine.ErrNoSuchGroup.Because("no such group: %q; see 'diarchy group list'", name)
}

func (n *Node) lookup(name string) (target, bool) {
	if g := n.views.get().byName[name]; g != nil {
		return n.targetOf(&g.GroupInfo), true
	}
	r := n.table.Load().byName[name]
	if r == nil || n.views.get().state.Tombstone(r.id) != nil {
		return target{}, false
	}
	info := r.info()
	return n.targetOf(&info), true
}

func (n *Node) targetOf(info *service.GroupInfo) target {
	t := target{info: info}
	if r := n.replica(info.ID); r != nil {
		t.local = r.live.Load() // nil while the replica does not run: then other replicas are asked
	}
	return t
}

// target finds a group by id. The given name is only for the error message.
func (n *Node) target(id engine.UUID, name string) (target, error) {
	if g := n.views.get().byID[id]; g != nil {
		return n.targetOf(&g.GroupInfo), nil
	}
	if r := n.replica(id); r != nil {
		info := r.info()
		return n.targetOf(&info), nil
	}
	if id == n.systemID() && n.Cluster() != (engine.UUID{}) {
		return target{}, engine.ErrNoQuorum.Because("no node of the system group has been reached yet")
	}
	return target{}, engine.ErrNoSuchGroup.Because("no such group: %q", name)
}

const refreshEvery = 200 * time.Millisecond

// refreshView fetches the newest catalogue, unless it was fetched within the last
// refreshEvery. Concurrent callers share one fetch. The fetch does not depend on any
// caller's ctx, so a caller waits no longer than its own deadline and cannot make the fetch
// fail for other callers.
func (n *Node) refreshView(ctx context.Context) {
	fetched := n.lookups.DoChan("catalogue", func() (any, error) {
		if time.Since(n.refreshed) >= refreshEvery {
			return n.fetchNow(), nil
		}
		return time.Time{}, nil
	})
	select {
	case <-fetched:
	case <-ctx.Done():
	}
}

// fetchView is like refreshView, but it returns only after a fetch that began after the call. If the
// catalogue was fetched within the last refreshEvery, it waits until this time has passed.
func (n *Node) fetchView(ctx context.Context) {
	called := time.Now()
	for n.ctx.Err() == nil {
		fetched := n.lookups.DoChan("catalogue", func() (any, error) {
			n.sleep(n.ctx, refreshEvery-time.Since(n.refreshed))
			return n.fetchNow(), nil
		})
		select {
		case f := <-fetched:
			if began, _ := f.Val.(time.Time); !began.Before(called) {
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// fetchNow fetches the newest catalogue, and returns when it began to do so.
func (n *Node) fetchNow() (began time.Time) {
	began = time.Now()
	n.renewView(n.ctx)
	n.refreshed = time.Now()
	return began
}

// renewView fetches the newest catalogue from the system group's leader, within
// CallTimeout.
func (n *Node) renewView(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.CallTimeout)
	defer cancel()
	t, err := n.target(n.systemID(), service.SystemGroup)
	if err != nil {
		return
	}
	a, err := n.query(ctx, t, service.ReadQuery{Consistency: service.Linearizable})
	if err != nil {
		return
	}
	if s, err := catalogue.Decode(a.Value); err == nil {
		n.views.offer(n.systemIncarnation(), s)
	}
}

// systemIncarnation returns the incarnation of the system group: from this node's
// replica, or else from the newest catalogue.
func (n *Node) systemIncarnation() uint32 {
	if r := n.replica(n.systemID()); r != nil {
		return r.info().Incarnation
	}
	return n.views.get().incarnation
}

// currentLeader returns the leader of a group, or "" if this node does not know it. If no
// replica of the group runs on this node, currentLeader returns the result of the last search
// for the leader, and starts a new search without waiting for it.
func (n *Node) currentLeader(group engine.UUID) engine.NodeID {
	if r := n.replica(group); r != nil {
		if g := r.live.Load(); g != nil {
			return g.EngineStatus().Leader
		}
	}
	if g := n.views.get().byID[group]; g != nil {
		n.router.searchLeader(&g.GroupInfo, false)
	}
	return n.router.leaderHint(group)
}

// notHereError is the error for a request that must not be forwarded, although another node leads.
func (n *Node) notHereError(t target, leader engine.NodeID) error {
	if t.local != nil {
		return replica.NotLeader(engine.Status{Leader: leader})
	}
	info := t.info
	known := map[engine.NodeID]replicaReport{}
	for _, id := range info.Placed {
		if r := n.replica(info.ID); r != nil && id == n.cfg.ID {
			known[id] = r.report()
		} else if s, ok := n.polled.get(info.ID, id); ok {
			known[id] = replicaReport{Status: s}
		}
	}
	if err := n.allDown(info, known); err != nil {
		return err
	}
	return &engine.Error{Code: engine.CodeNotLeader, Message: "no replica of the group runs on this node", Leader: leader}
}

// allDown returns an error if none of the group's replicas can start. Then it is useless to
// wait for a leader.
func (n *Node) allDown(info *service.GroupInfo, reports map[engine.NodeID]replicaReport) error {
	if len(info.Placed) == 0 || len(reports) < len(info.Placed) {
		return nil
	}
	var why string
	for _, id := range service.SortedIDs(info.Placed) {
		s := reports[id].Status
		if s.Retry == nil || !s.Retry.InVain {
			return nil
		}
		if why == "" {
			why = fmt.Sprintf("%s: %s", n.views.get().nodeName(id), s.Err)
		}
	}
	return engine.ErrGroupDown.Because("group %q cannot serve: none of its replicas starts (%s)", info.Name, why)
}

// clientError adds the address at which the leader serves clients, and makes every error an
// *Error.
func (n *Node) clientError(err error) error {
	if err == nil {
		return nil
	}
	e := engine.AsError(err)
	if e.Code != engine.CodeNotLeader || e.Leader == "" || e.LeaderAddr != "" {
		return e
	}
	c := *e
	c.LeaderAddr = n.clientAddr(e.Leader)
	return &c
}

// clientAddr is the address at which a node serves clients, "" if unknown.
func (n *Node) clientAddr(id engine.NodeID) string {
	if id == n.cfg.ID {
		return n.cfg.ClientAddr
	}
	for _, m := range n.members() {
		if m.ID == id && m.ClientAddr != "" {
			return m.ClientAddr
		}
	}
	return n.polled.node(id).ClientAddr
}

package router

import (
	"errors"
	"fmt"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Target is the group that a request is for, and this node's replica of that group, if it
// is running.
type Target struct {
	Info  *service.GroupInfo // shared: do not modify
	Local *replica.Group
}

// Lookup finds a group by name, in the catalogue or among this node's replicas. It does not block.
func (r *Router) Lookup(name string) (Target, bool) {
	if g := r.cfg.Views.Get().ByName[name]; g != nil {
		return r.targetOf(&g.GroupInfo), true
	}
	h := r.cfg.Replicas.All().ByName[name]
	if h == nil || r.cfg.Views.Get().State.Tombstone(h.GroupID) != nil {
		return Target{}, false
	}
	info := h.Info()
	return r.targetOf(&info), true
}

// targetOf has no local replica while that does not run: then other replicas are asked.
func (r *Router) targetOf(info *service.GroupInfo) Target {
	return Target{info, r.servingReplica(info.ID)}
}

// servingReplica returns this node's replica of a group, or nil if none runs or it has no part in its era.
func (r *Router) servingReplica(group engine.UUID) *replica.Group {
	if g := r.cfg.Replicas.Live(group); g != nil && !g.EraSteps().IsOutside() {
		return g
	}
	return nil
}

// LookupID finds a group by id. The given name is only for the error message.
func (r *Router) LookupID(id engine.UUID, name string) (Target, error) {
	if g := r.cfg.Views.Get().ByID[id]; g != nil {
		return r.targetOf(&g.GroupInfo), nil
	}
	if h := r.cfg.Replicas.Get(id); h != nil {
		info := h.Info()
		return r.targetOf(&info), nil
	}
	if id == r.cfg.Identity.SystemID() && r.cfg.Identity.Cluster() != (engine.UUID{}) {
		return Target{}, engine.ErrNoQuorum.Because("no node of the system group has been reached yet")
	}
	return Target{}, engine.ErrNoSuchGroup.Because("no such group: %q", name)
}

// CurrentLeader returns the leader of a group, or "" if this node does not know it. If no
// replica of the group runs on this node, CurrentLeader returns the result of the last search
// for the leader, and starts a new search without waiting for it.
func (r *Router) CurrentLeader(group engine.UUID) engine.NodeID {
	if g := r.servingReplica(group); g != nil {
		return g.EngineStatus().Leader
	}
	if g := r.cfg.Views.Get().ByID[group]; g != nil {
		r.searchLeader(&g.GroupInfo, false)
	}
	return r.leaderHint(group)
}

// notHereError is the error for a request that must not be forwarded, although another node leads.
//
// If the leader is only a hint, this also starts a search. Nothing else would correct the hint, because this node does not
// learn whether the client is served there.
func (r *Router) notHereError(t Target, leader engine.NodeID) error {
	if !r.willHearLeader(t) {
		r.searchLeader(t.Info, false)
	}
	if t.Local != nil {
		return replica.NotLeader(engine.Status{Leader: leader})
	}
	info := t.Info
	known := health.Reports{}
	for _, id := range info.Placed {
		if h := r.cfg.Replicas.Get(info.ID); h != nil && id == r.cfg.ID {
			known[id] = h.Report()
		} else if s, ok := r.cfg.Others.Heard.Replica(info.ID, id); ok {
			known[id] = health.Report{Status: s}
		}
	}
	if err := r.allDown(info, known); err != nil {
		return err
	}
	return &engine.Error{Code: engine.CodeNotLeader, Message: "no replica of the group runs on this node", Leader: leader}
}

// allDown returns an error if none of the group's replicas can start. Then it is useless to
// wait for a leader.
func (r *Router) allDown(info *service.GroupInfo, reports health.Reports) error {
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
			why = fmt.Sprintf("%s: %s", r.cfg.Views.Get().NodeName(id), s.Err)
		}
	}
	return engine.ErrGroupDown.Because("group %q cannot serve: none of its replicas starts (%s)", info.Name, why)
}

// FinalError is the error of a request that no further node will get. Another node says ErrNoSuchGroup
// if it has no replica, but a client would conclude that the group is gone.
func (r *Router) FinalError(t Target, err error) error {
	if errors.Is(err, engine.ErrNoSuchGroup) && r.cfg.Views.Get().ByID[t.Info.ID] != nil {
		return engine.ErrStopped.Because("group %q has moved or was destroyed just now (%v); retry", t.Info.Name, err)
	}
	return r.ClientError(err)
}

// ClientError adds the address at which the leader serves clients, and makes every error an
// *Error.
func (r *Router) ClientError(err error) error {
	if err == nil {
		return nil
	}
	e := engine.AsError(err)
	if e.Code != engine.CodeNotLeader || e.Leader == "" || e.LeaderAddr != "" {
		return e
	}
	c := *e
	c.LeaderAddr = r.clientAddr(e.Leader)
	return &c
}

// clientAddr is the address at which a node serves clients, "" if unknown or if clients must not go there.
func (r *Router) clientAddr(id engine.NodeID) string {
	if id == r.cfg.ID {
		return r.cfg.ClientAddr
	}
	if !MayAdvertise(r.cfg.Views.Get(), id, "") {
		return ""
	}
	for _, m := range r.cfg.Gossip.Members() {
		if m.ID == id && m.ClientAddr != "" {
			return m.ClientAddr
		}
	}
	return r.cfg.Others.Heard.Node(id).ClientAddr
}

// MayAdvertise reports whether clients may learn the address of another node, which has a status in gossip. A node that is
// out acknowledges writes until it hears of the failover, and still does so after it was drained without hearing of that.
func MayAdvertise(v *view.View, id engine.NodeID, status string) bool {
	if n := v.Nodes[id]; n != nil {
		return n.Site != catalogue.Out
	}
	return status != "failed" && status != "left"
}

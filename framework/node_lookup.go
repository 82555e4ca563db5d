package framework

import (
	"errors"
	"fmt"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

// target is the group that a request is for, and this node's replica of that group, if it
// is running.
type target struct {
	info  *service.GroupInfo // shared: do not modify
	local *replica.Group
}

func (r *router) lookup(name string) (target, bool) {
	if g := r.views.Get().ByName[name]; g != nil {
		return r.targetOf(&g.GroupInfo), true
	}
	h := r.replicas.all().byName[name]
	if h == nil || r.views.Get().State.Tombstone(h.id) != nil {
		return target{}, false
	}
	info := h.info()
	return r.targetOf(&info), true
}

// targetOf has no local replica while that does not run: then other replicas are asked.
func (r *router) targetOf(info *service.GroupInfo) target {
	return target{info, r.replicas.live(info.ID)}
}

// target finds a group by id. The given name is only for the error message.
func (r *router) target(id engine.UUID, name string) (target, error) {
	if g := r.views.Get().ByID[id]; g != nil {
		return r.targetOf(&g.GroupInfo), nil
	}
	if h := r.replicas.get(id); h != nil {
		info := h.info()
		return r.targetOf(&info), nil
	}
	if id == r.identity.systemID() && r.identity.cluster() != (engine.UUID{}) {
		return target{}, engine.ErrNoQuorum.Because("no node of the system group has been reached yet")
	}
	return target{}, engine.ErrNoSuchGroup.Because("no such group: %q", name)
}

// currentLeader returns the leader of a group, or "" if this node does not know it. If no
// replica of the group runs on this node, currentLeader returns the result of the last search
// for the leader, and starts a new search without waiting for it.
func (r *router) currentLeader(group engine.UUID) engine.NodeID {
	if g := r.replicas.live(group); g != nil {
		return g.EngineStatus().Leader
	}
	if g := r.views.Get().ByID[group]; g != nil {
		r.searchLeader(&g.GroupInfo, false)
	}
	return r.leaderHint(group)
}

// notHereError is the error for a request that must not be forwarded, although another node leads.
func (r *router) notHereError(t target, leader engine.NodeID) error {
	if t.local != nil {
		return replica.NotLeader(engine.Status{Leader: leader})
	}
	info := t.info
	known := health.Reports{}
	for _, id := range info.Placed {
		if h := r.replicas.get(info.ID); h != nil && id == r.cfg.ID {
			known[id] = h.Report()
		} else if s, ok := r.others.Heard.Replica(info.ID, id); ok {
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
func (r *router) allDown(info *service.GroupInfo, reports health.Reports) error {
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
			why = fmt.Sprintf("%s: %s", r.views.Get().NodeName(id), s.Err)
		}
	}
	return engine.ErrGroupDown.Because("group %q cannot serve: none of its replicas starts (%s)", info.Name, why)
}

// lastError is the error of a request that no further node will get. Another node says ErrNoSuchGroup
// if it has no replica, but a client would conclude that the group is gone.
func (r *router) lastError(t target, err error) error {
	if errors.Is(err, engine.ErrNoSuchGroup) && r.views.Get().ByID[t.info.ID] != nil {
		return engine.ErrStopped.Because("group %q has moved or was destroyed just now (%v); retry", t.info.Name, err)
	}
	return r.clientError(err)
}

// clientError adds the address at which the leader serves clients, and makes every error an
// *Error.
func (r *router) clientError(err error) error {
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
func (r *router) clientAddr(id engine.NodeID) string {
	if id == r.cfg.ID {
		return r.cfg.ClientAddr
	}
	if !mayGetClients(r.views.Get(), id, "") {
		return ""
	}
	for _, m := range r.gossip.Members() {
		if m.ID == id && m.ClientAddr != "" {
			return m.ClientAddr
		}
	}
	return r.others.Heard.Node(id).ClientAddr
}

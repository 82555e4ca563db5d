package framework

import (
	"cmp"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// This file decides where replicas and leaders go. Its functions ask no node, read no clock and
// change nothing. The planner (node_planner.go) and the mover (node_mover.go) act on the results.

// candidates are the nodes that a group may be placed on: all nodes of the catalogue except
// those that are being drained, have been replaced, or count as gone in gossip.
func (r roster) candidates() []engine.NodeID {
	present := r.selfAnd("alive", "suspect", "unknown")
	ids := []engine.NodeID{}
	for id, c := range r.view.nodes {
		if (present[id] || !r.hasGossip) && c.Former == "" && !c.Draining {
			ids = append(ids, id)
		}
	}
	return service.SortedIDs(ids)
}

// nextToDrain returns the group that leaves a node next. The system group comes last, because
// moving the other groups needs the system group.
func nextToDrain(groups []*catalogue.Group) *catalogue.Group {
	if groups[0].System && len(groups) > 1 {
		return groups[1]
	}
	return groups[0]
}

// systemVotersMin is how many voters the system group keeps, unless the operator agrees to
// fewer.
const systemVotersMin = 3

// destination returns the best node for a replica that must leave its node. If no other node can
// take the replica, the result "" says to remove it without a replacement. If the parameter "shrink"
// is false, only a replica of the system group can be removed in this way, and at least
// systemVotersMin of its replicas must be left.
func (r roster) destination(g *catalogue.Group, from engine.NodeID, shrink bool) (engine.NodeID, error) {
	if to := r.view.state.Spare(g, from, r.candidates()); to != "" {
		return to, nil
	}
	switch left := len(g.Placed) - 1; {
	case left == 0:
		return "", engine.ErrConflict.Because("node %s has the only replica of group %q, and no other node can take it: start another node first, or destroy the group", r.view.nodeName(from), g.Name)
	case !shrink && (!g.System || left < systemVotersMin):
		return "", engine.ErrConflict.Because("no other node can take the replica of group %q: start another node first, or use --shrink to leave the group with %d replicas", g.Name, left)
	}
	return "", nil
}

// absences has, for each node that is gone, the time at which this was first noticed.
type absences map[engine.NodeID]time.Time

// absences returns the nodes of the catalogue that are gone now.
func (r roster) absences(before absences, now time.Time) absences {
	present, gone := r.selfAnd("alive", "suspect"), absences{}
	for id := range r.view.nodes {
		if !present[id] {
			gone[id] = cmp.Or(before[id], now)
		}
	}
	return gone
}

// replicaToMove looks at the replicas of the nodes that have been gone since the given time, or
// longer. It returns the first one that can be moved now.
func (r roster) replicaToMove(gone absences, since time.Time) (g *catalogue.Group, from engine.NodeID) {
	if r.isUpgrading() {
		return nil, "" // a node may be down only because it is being upgraded
	}
	s := r.view.state
	for i := range s.Nodes {
		id := s.Nodes[i].ID
		if began, ok := gone[id]; !ok || began.After(since) {
			continue
		}
		candidates := r.candidates()
		for _, g := range s.GroupsOn(id) {
			if s.Spare(g, id, candidates) != "" || g.System && len(g.Placed) > systemVotersMin {
				return g, id
			}
		}
	}
	return nil, ""
}

// nextStep returns the next membership step of a replacement. The result "done" is true once the new
// replica has replaced the old one.
func (v *catalogueView) nextStep(gs *service.GroupStatus, old, fresh engine.NodeID) (c engine.Change, done bool, err error) {
	was, member := gs.Membership.Find(old)
	is, added := gs.Membership.Find(fresh)
	switch {
	case !member && !added:
		return c, false, engine.ErrNoSuchNode.Because("group %q: neither %s nor %s is a member", gs.Name, v.nodeName(old), v.nodeName(fresh))
	case !added:
		return engine.Change{Op: engine.AddLearner, Node: fresh}, false, nil
	case is.Suffrage == engine.Learner && (!member || was.Suffrage == engine.Voter):
		return engine.Change{Op: engine.Promote, Node: fresh}, false, nil
	case member:
		return engine.Change{Op: engine.Remove, Node: old}, false, nil
	}
	return c, true, nil
}

// contender is a member of a group that this node leads, as the member's node has last reported it.
type contender struct {
	engine.Member
	status service.ReplicaStatus
	leads  int // how many groups its node leads
}

// betterLeader returns a member on a node that leads at least two groups fewer than this node, or "".
// If a difference of one were enough, leaderships would move to and fro.
func (v *catalogueView) betterLeader(g *catalogue.Group, contenders []contender, leads int) engine.NodeID {
	for i := range contenders {
		c := &contenders[i]
		fit := c.Suffrage == engine.Voter && c.status.Err == "" && c.status.Lag <= lagWarnMin && c.status.Machine.State == "running"
		if fit && v.state.MayLead(g, c.ID) && c.leads+2 <= leads {
			return c.ID
		}
	}
	return ""
}

package catalogue

import (
	"cmp"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// place chooses the nodes for a new group.
func (s *State) place(spec service.GroupSpec, candidates []engine.NodeID) ([]engine.NodeID, error) {
	if len(spec.Nodes) > 0 {
		for _, id := range spec.Nodes {
			if s.Node(id) == nil {
				return nil, engine.ErrNoSuchNode.Because("group %q names node %s, which has not joined the cluster; see 'diarchy members'", spec.Name, id)
			}
		}
		return service.SortedIDs(spec.Nodes), s.CheckVotes(spec.Nodes...)
	}
	var free []engine.NodeID
	for _, id := range service.SortedIDs(candidates) {
		if n := s.Node(id); n != nil && n.MayVote() {
			free = append(free, id)
		}
	}
	if len(free) < spec.Replicas {
		return nil, TooFewNodes(spec, len(free))
	}
	return service.SortedIDs(s.choose(nil, free, spec.Replicas)), nil
}

// TooFewNodes returns the error for a group that needs more nodes than the cluster has.
func TooFewNodes(spec service.GroupSpec, have int) *engine.Error {
	return engine.ErrInvalid.Because("group %q asks for %d replicas and the cluster has %d live nodes: start more nodes, or ask for fewer replicas",
		spec.Name, spec.Replicas, have)
}

// IsFree reports whether a node may get new replicas: it is not being drained, has not been replaced, and is not out.
func (n *Node) IsFree() bool { return n.Former == "" && !n.Draining && n.Site != Out }

// CheckFree returns an error if one of the nodes may get no new replicas.
func (s *State) CheckFree(ids []engine.NodeID) error {
	for _, id := range ids {
		switch n := s.Node(id); {
		case n == nil || n.IsFree():
		case n.Site == Out:
			return isOut(n)
		case n.Draining:
			return engine.ErrConflict.Because("node %q is being drained, and gets no new replicas: choose another, or keep it with 'diarchy node drain %[1]s --cancel'", n.Name)
		default:
			return engine.ErrConflict.Because("node %q has been replaced by another node of its name, and gets no new replicas: choose another", n.Name)
		}
	}
	return nil
}

// choose returns the best free nodes for new replicas of a group. The parameter "have"
// lists the nodes that already have a replica. choose prefers zones with few replicas of
// the group, then nodes with few replicas of any group, then low ids.
func (s *State) choose(have, free []engine.NodeID, count int) []engine.NodeID {
	inZone, load := map[string]int{}, map[engine.NodeID]int{}
	for _, id := range have {
		if n := s.Node(id); n != nil {
			inZone[n.Zone]++
		}
	}
	free = slices.Clone(free)
	for _, id := range free {
		load[id] = s.replicasOn(id)
	}
	var chosen []engine.NodeID
	for len(chosen) < count && len(free) > 0 {
		best := slices.MinFunc(free, func(a, b engine.NodeID) int {
			return cmp.Or(cmp.Compare(inZone[s.Node(a).Zone], inZone[s.Node(b).Zone]), cmp.Compare(load[a], load[b]), cmp.Compare(a, b))
		})
		inZone[s.Node(best).Zone]++
		chosen = append(chosen, best)
		free = without(free, best)
	}
	return chosen
}

// Spare returns the candidate that should take over a group's replica from a node; "" if
// there is none. For a voter's successor, only the zones of the other voters count. A learner of
// the standby stays there, and no other replica goes there.
func (s *State) Spare(g *Group, from engine.NodeID, candidates []engine.NodeID) engine.NodeID {
	site := Active
	if s.IsStandbyLearner(g, from) {
		site = Standby
	}
	var free []engine.NodeID
	for _, id := range s.On(site, candidates) {
		if n := s.Node(id); n != nil && n.IsFree() && !slices.Contains(g.Placed, id) && s.KnownToLack(id, g.GroupSpec) == "" {
			free = append(free, id)
		}
	}
	have := g.Voters()
	if slices.Contains(g.Learners, from) {
		have = slices.Clone(g.Placed)
	}
	if best := s.choose(without(have, from), free, 1); len(best) > 0 {
		return best[0]
	}
	return ""
}

func (s *State) prefer(g *Group, c Command) error {
	if c.Target != "" && s.Node(c.Target) == nil {
		return engine.ErrNoSuchNode
	}
	if (c.Target != "" || c.Zone != "") && RestrictionsOf(s, g.Engine).NoTransfer {
		return engine.ErrUnsupported.Because("engine %q cannot transfer the leadership of group %q, so its leader cannot be placed", g.Engine, g.Name)
	}
	g.LeaderNode, g.LeaderZone = c.Target, c.Zone
	return nil
}

// MayLead reports whether a node is among the best places for the group's leader: see LeaderRank.
func (s *State) MayLead(g *Group, id engine.NodeID) bool { return s.LeaderRank(g, id) == 0 }

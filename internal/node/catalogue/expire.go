package catalogue

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
)

// A dead node without replicas expires: it no longer warns, or counts in a majority of nodes. Unlike a drain, that is no
// operator's decision, and the node may only be cut off. So it may register again, and all that guards against its
// old data stays: the tombstones of destroyed groups, and the marks by which other nodes would notice a copy of it.

const expiredMax = 1024

type expiredNode struct {
	ID   engine.NodeID `json:"id"`
	Name string        `json:"name"`
}

// Expiry returns the command that drops a dead node, and whether the catalogue would take it. The command fails once
// another node has entered or left the same site. So a site shrinks by one node at a time, whoever proposes.
func (s *State) Expiry(id engine.NodeID) (c Command, allowed bool) {
	n := s.Node(id)
	if n == nil || s.FeatureLevel() < level.NodeExpiry || s.isNeeded(n) {
		return Command{}, false
	}
	return Command{Op: opExpire, Target: id, Nodes: s.NodesOn(n.Site)}, true
}

// isNeeded reports whether a dead node must stay in the catalogue.
func (s *State) isNeeded(n *Node) bool {
	sharesZone := func(other Node) bool { return other.ID != n.ID && other.Zone == n.Zone && other.Former == "" }
	awaitsReplica := func(g Group) bool { return g.Move != nil && g.Move.To == n.ID }
	switch {
	case n.Site == Out: // it may still serve as the old site, and must be told of the take-over
		return true
	case !slices.ContainsFunc(s.Nodes, sharesZone): // the zone's loss must show, and a take-over must mark it as out
		return true
	}
	return s.HasReplicas(n.ID) || slices.ContainsFunc(s.Groups, awaitsReplica)
}

func (s *State) expire(c Command) error {
	n := s.Node(c.Target)
	switch {
	case n == nil:
		return nil
	case s.isNeeded(n):
		return engine.ErrConflict.Because("node %q is still needed", n.Name)
	case !slices.Equal(c.Nodes, s.NodesOn(n.Site)):
		return engine.ErrConflict.Because("the nodes have changed meanwhile")
	case n.Draining: // an operator has asked for more, and the server was terminated before the drain had ended
		return s.forget(c)
	}
	s.Expired = append(s.Expired[max(0, len(s.Expired)+1-expiredMax):], expiredNode{n.ID, n.Name})
	s.Nodes = slices.DeleteFunc(s.Nodes, func(n Node) bool { return n.ID == c.Target })
	return nil
}

func (s *State) unexpire(id engine.NodeID) {
	s.Expired = slices.DeleteFunc(s.Expired, func(n expiredNode) bool { return n.ID == id })
}

// HasExpired reports whether a node was dropped because it was dead, and has not returned.
func (s *State) HasExpired(id engine.NodeID) bool {
	return slices.ContainsFunc(s.Expired, func(n expiredNode) bool { return n.ID == id })
}

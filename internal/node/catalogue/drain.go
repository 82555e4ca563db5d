package catalogue

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
)

// Nodes leave a cluster for good in two steps. OpDrain keeps new replicas away from the
// node while its replicas are moved. OpForget removes the node once it has no replicas
// left, and remembers it: its data directory may be started again.

func (s *State) drain(c Command) error {
	n := s.Node(c.Target)
	if n == nil {
		return engine.ErrNoSuchNode
	}
	if !c.Cancel && !n.Draining {
		if err := checkNoFixedMembers(s, s.GroupsOn(n.ID)); err != nil {
			return err
		}
	}
	n.Draining = !c.Cancel
	return nil
}

func (s *State) forget(c Command) error {
	if s.Node(c.Target) == nil && !s.HasExpired(c.Target) {
		return nil
	}
	if s.HasReplicas(c.Target) {
		return engine.ErrConflict.Because("node %s still has replicas", c.Target)
	}
	if s.FeatureLevel() >= level.StaysOut {
		s.Departed = append(s.Departed[max(0, len(s.Departed)+1-departedMax):], c.Target)
	}
	s.unexpire(c.Target)
	for i := range s.Groups {
		if g := &s.Groups[i]; g.LeaderNode == c.Target && s.FeatureLevel() >= level.LeaderPlacesEnd {
			g.LeaderNode = ""
		}
	}
	is := func(id engine.NodeID) bool { return id == c.Target }
	s.Nodes = slices.DeleteFunc(s.Nodes, func(n Node) bool { return is(n.ID) })
	for i := range s.Destroyed { // destroyed groups no longer wait for this node to remove their data
		s.Destroyed[i].Nodes = slices.DeleteFunc(s.Destroyed[i].Nodes, is)
	}
	s.Destroyed = slices.DeleteFunc(s.Destroyed, func(t tombstone) bool { return len(t.Nodes) == 0 })
	return nil
}

// HasDeparted reports whether a node has left for good.
func (s *State) HasDeparted(id engine.NodeID) bool { return slices.Contains(s.Departed, id) }

// Departed is the error for a node that has left for good.
func Departed(name string) *engine.Error {
	return engine.ErrConflict.Because("node %q has been drained, and has left the cluster for good: to join as a new node, start it with an empty data directory", name)
}

// AllGroups returns the groups, sorted by name.
func (s *State) AllGroups() []*Group {
	out := make([]*Group, len(s.Groups))
	for i := range s.Groups {
		out[i] = &s.Groups[i]
	}
	return out
}

// GroupsOn returns the groups that have a replica on a node, sorted by name.
func (s *State) GroupsOn(id engine.NodeID) []*Group {
	var out []*Group
	for i := range s.Groups {
		if slices.Contains(s.Groups[i].Placed, id) {
			out = append(out, &s.Groups[i])
		}
	}
	return out
}

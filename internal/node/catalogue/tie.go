package catalogue

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
)

// This file says which replicas the cluster may move by its own choice. Package plan chooses the moves.

// A Tie says whether an operator has chosen a group's voters.
type Tie string

// The values of Tie. Without one, a group is tied if it was created on named nodes.
const (
	Tied   Tie = "tied"
	Untied Tie = "untied"
)

// IsTied reports whether the group's replicas move only on command, by a drain, or off a node that is gone.
func (g *Group) IsTied() bool { return g.Tie == Tied || g.Tie == "" && len(g.Nodes) > 0 }

// tie notes that an operator has changed a group's voters.
func (s *State) tie(g *Group) {
	if s.FeatureLevel() >= level.Rebalancing {
		g.Tie = Tied
	}
}

func setTie(g *Group, c Command) error {
	if c.Tie != Tied && c.Tie != Untied {
		return engine.ErrInvalid.Because("%s says neither %q nor %q", c.Op, Tied, Untied)
	}
	g.Tie = c.Tie
	return nil
}

// Voters returns the nodes whose replicas are meant to vote.
func (g *Group) Voters() []engine.NodeID {
	return slices.DeleteFunc(slices.Clone(g.Placed), func(id engine.NodeID) bool { return slices.Contains(g.Learners, id) })
}

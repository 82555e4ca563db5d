package catalogue

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
)

// This file says which groups get more voters when there are nodes for them. Package plan chooses the moves.

// SystemVoters is how many voters the system group grows to, and keeps unless the operator agrees to fewer.
const SystemVoters = 3

// SystemMayGrow reports whether a group is the system group, and is small only because the cluster was
// founded with few nodes: it has given up no vote permanently, has lost none, and no node is configured to keep it small.
func (s *State) SystemMayGrow(g *Group) bool {
	return g.System && g.Replicas < SystemVoters && g.Lost == 0 && g.votesOwed()+g.Vacant >= g.Replicas &&
		!slices.ContainsFunc(s.Nodes, func(n Node) bool { return n.SmallSystem })
}

// VotesToGain returns how many votes a group with so many voters should get in its next move: 0, 1 or 2. It gets
// all of them or none, because an even number tolerates no more failures than one fewer. Two voters stop with the loss of
// either, so one never grows to two. After a forced recovery, the members are for an operator to choose.
func (s *State) VotesToGain(g *Group, voters int) int {
	goal := min(g.votesOwed()+g.Vacant, g.Replicas)
	switch {
	case s.SystemMayGrow(g):
		goal = SystemVoters
	case g.Vacant == 0 || g.Lost > 0 || goal < 3:
		return 0
	}
	return max(0, min(goal-voters, 1+voters%2))
}

// noteGrowth raises the size of the system group to the voters that it has. So it counts as shrunk when one goes.
func (s *State) noteGrowth(g *Group) {
	if g.System && s.FeatureLevel() >= level.Rebalancing {
		g.Replicas = max(g.Replicas, min(len(g.Placed)-len(g.Learners), SystemVoters))
	}
}

// noteVacancies counts the votes that a finished move has dropped or added. An operator's removal is no move.
func (s *State) noteVacancies(g *Group, m *Move, votersBefore int) {
	dropped := votersBefore - len(g.Voters())
	if s.FeatureLevel() >= level.VotesReturn && (m.To == "" || dropped < 0) {
		g.Vacant = max(0, min(g.Vacant+dropped, g.Replicas-g.votesOwed()))
	}
}

// vacateLost lets the votes return that a take-over has had no nodes for.
func (s *State) vacateLost(g *Group) {
	if s.FeatureLevel() >= level.VotesReturn && !g.IsTied() {
		g.Vacant, g.Lost = g.Vacant+g.Lost, 0
	}
}

// isTakenOver reports whether a group's recovery on some nodes is part of a take-over. The system group has no Survivors,
// and its recovery is recorded before or after the other site is out.
func (s *State) isTakenOver(g *Group, nodes []engine.NodeID) bool {
	if !g.System {
		return slices.Equal(g.Survivors, nodes)
	}
	return slices.ContainsFunc(g.Voters(), func(id engine.NodeID) bool { return s.SiteOf(id) != s.SiteOf(nodes[0]) })
}

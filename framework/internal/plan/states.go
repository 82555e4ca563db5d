package plan

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/donor"
	"github.com/diarchy/diarchy/internal/node/health"
)

// missesMax is after how many failed checks in a row a move stops waiting for one.
const missesMax = 3

// heldByStates returns the step that takes the place of a change which could give another state the majority. Which of two
// states is the true one is for a check or an operator to decide, never for a move.
func (g Group) heldByStates(m *catalogue.Move, c engine.Change) (_ Step, is bool) {
	leader := health.Of(g.Status, g.Status.Leader)
	d := leader.Digests
	// Only an operator ties a group, replaces a replica in place, or gives a lost node's name to a new one.
	isOperators := m.Force || m.Ties || m.InPlace() || g.State.Successor(m.From) != ""
	if c.Op == 0 || d == nil || m.Back || isOperators {
		return Step{}, false
	}
	serves := func(id engine.NodeID) bool {
		return g.isVoter(id) && runs(health.Of(g.Status, id)) && !d.Quarantined(id)
	}
	undecided := g.hasVoter(func(id engine.NodeID) bool { return d.States.Standing(id).Differs && !d.Quarantined(id) })
	isRepair := m.From != "" && !serves(m.From)
	switch {
	case undecided && serves(m.From):
		return Step{Refusal: engine.ErrConflict.Because("the states of group %q differ and no majority decides, so node %s keeps its vote: "+
			"see 'diarchy group status %[1]s'", g.Name, g.State.NameOf(m.From))}, true
	case g.ChangesByEras(g.State): // the new replica has no state to compare before it votes
		return Step{}, false
	case c.Op == engine.AddLearner || !m.Vote && !g.isVoter(m.From):
		return Step{}, false
	case isRepair && !g.hasVoter(func(id engine.NodeID) bool { return d.States.Standing(id).Agrees }): // no state is known to be better
		return Step{}, false
	}
	for _, id := range slices.DeleteFunc(m.Targets(), g.isVoter) {
		name := g.State.NameOf(id)
		if d.States.Standing(id).Differs { // a rebuild or the next check may end that
			return Step{Stalled: true, Wait: engine.ErrNotCaughtUp.Because("group %q: the state of replica %s differs, so it gets no vote: "+
				"see 'diarchy group status %[1]s'", g.Name, name)}, true
		}
		fresh := health.Of(g.Status, id)
		needsCheck := m.Planned || donor.BringsNewBuild(fresh, g.Status.Replicas, &d.States)
		if needsCheck && !isRepair && donor.AwaitsComparison(fresh, leader) {
			// A group has one move at a time, so this one makes way for a repair.
			stalled := d.States.Misses >= missesMax || g.hasVoter(func(id engine.NodeID) bool { return !serves(id) })
			return Step{Stalled: stalled, Wait: engine.ErrNotCaughtUp.Because("group %q: the state of replica %s is not compared yet; "+
				"'diarchy group check %[1]s' does that now", g.Name, name)}, true
		}
	}
	return Step{}, false
}

func (g Group) hasVoter(matches func(engine.NodeID) bool) bool {
	return slices.ContainsFunc(g.Status.Membership.Members, func(m engine.Member) bool { return g.isVoter(m.ID) && matches(m.ID) })
}

package plan

import (
	"cmp"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/operation"
)

// This file chooses the moves that the sites call for. A group's votes go to the active site, its replicas leave the
// nodes that are out, and the standby gets its learners. An operator has asked for all that by naming the sites, so it
// needs no automatic moves, and a tie only keeps votes where they are.
//
// Each move lowers the number of votes off the active site, or that of replicas that are out, or that of missing
// learners, and raises none that comes earlier in this list. So the moves end.

// Unsettled returns the groups for which Settle may have a move, by the catalogue alone.
func Unsettled(s *catalogue.State, takers Takers) (groups []*catalogue.Group) {
	if len(s.Standby)+len(s.Out) == 0 {
		return nil
	}
	d := &draft{state: s, load: map[engine.NodeID]int{}}
	for _, g := range s.AllGroups() {
		if operation.Blocker(operation.Move, g, nil) != operation.None || !isUnsettled(s, g) {
			continue
		}
		unseen := Group{State: s, Group: g, Status: new(service.GroupStatus)}
		if d.settleOnce(&layout{Group: unseen, voters: g.Voters(), learners: slices.Clone(g.Learners), takers: takers(g)}) {
			groups = append(groups, g)
		}
	}
	return groups
}

func isUnsettled(s *catalogue.State, g *catalogue.Group) bool {
	have, wanted := s.StandbyReplicas(g)
	return (len(have) < wanted || len(s.StrayVoters(g)) > 0 || len(s.On(catalogue.Out, g.Placed)) > 0) && !g.HasOnlyVoters(s)
}

// Settle returns the moves after which the groups are where the sites want them. Those of one group are in the order
// in which they must be made.
func Settle(s *catalogue.State, groups []Group, takers Takers) []Proposal {
	d := newDraft(s, nil, takers)
	d.settle(groups, takers)
	return d.proposals
}

// settle begins with the system group. It then finishes the groups whose votes are on both sides, because their
// commands cross the link, and gives every group one learner before any gets another.
func (d *draft) settle(groups []Group, takers Takers) {
	var layouts []*layout
	for _, g := range groups {
		if isUnsettled(d.state, g.Group) && g.checkFree() == nil && g.Status.Health.Serves && g.agreesWithCatalogue() {
			layouts = append(layouts, &layout{Group: g, voters: g.Voters(), learners: slices.Clone(g.Learners), takers: takers(g.Group)})
		}
	}
	slices.SortStableFunc(layouts, func(a, b *layout) int {
		return cmp.Or(
			trueFirst(a.System, b.System),
			cmp.Compare(len(d.state.StrayVoters(a.Group.Group)), len(d.state.StrayVoters(b.Group.Group))),
			cmp.Compare(len(a.learners), len(b.learners)))
	})
	for _, l := range layouts {
		for d.settleOnce(l) {
		}
	}
}

// agreesWithCatalogue reports whether the group has the members that the catalogue has, and at least its voters.
func (g Group) agreesWithCatalogue() bool {
	return !slices.ContainsFunc(g.Placed, func(id engine.NodeID) bool { return !g.isMember(id) }) &&
		!slices.ContainsFunc(g.Voters(), func(id engine.NodeID) bool { return !g.isVoter(id) })
}

func (d *draft) settleOnce(l *layout) bool { return d.moveVote(l) || d.dropOut(l) || d.mirror(l) }

// moveVote gives a vote to the active site. The old voter stays as a learner. The leader goes last, if it is still there.
func (d *draft) moveVote(l *layout) bool {
	stray := slices.DeleteFunc(d.state.StrayVoters(l.Group.Group), func(id engine.NodeID) bool { return !slices.Contains(l.voters, id) })
	spare := l.spare()
	if len(stray) == 0 || len(spare) == 0 {
		return false
	}
	works := func(id engine.NodeID) bool { return health.Of(l.Status, id).Condition.Works() }
	from := slices.MinFunc(stray, func(a, b engine.NodeID) int {
		return cmp.Or(trueFirst(!works(a), !works(b)), trueFirst(a != l.Status.Leader, b != l.Status.Leader), cmp.Compare(a, b))
	})
	to := d.bestFor(l, health.SpreadOf(d.state, l.voters), spare)
	d.propose(l, catalogue.Move{From: from, To: to, Vote: true, Sites: true}, service.VoteToActive)
	return true
}

func (d *draft) dropOut(l *layout) bool {
	out := d.state.On(catalogue.Out, l.learners)
	if len(out) == 0 {
		return false
	}
	d.propose(l, catalogue.Move{From: out[0], Sites: true}, service.LeaveOut)
	return true
}

// mirror adds a learner on the standby, in the zone that has the fewest: they may be the voters one day.
func (d *draft) mirror(l *layout) bool {
	have := d.state.On(catalogue.Standby, slices.Concat(l.voters, l.learners))
	free := slices.DeleteFunc(d.state.On(catalogue.Standby, l.takers), func(id engine.NodeID) bool { return slices.Contains(have, id) })
	if len(have) >= len(l.voters) || len(free) == 0 {
		return false
	}
	d.propose(l, catalogue.Move{To: d.bestFor(l, health.SpreadOf(d.state, have), free), Sites: true}, service.AddStandbyLearner)
	return true
}

// MayHandOver reports whether a group's leader should give way to a node, or, if that is its own, may stay. Probation
// keeps a leadership from a node, and takes none away. But it keeps none at a place that is only a last resort.
func MayHandOver(s *catalogue.State, g *catalogue.Group, leader, to engine.NodeID, onProbation bool) bool {
	rank := s.LeaderRank(g, to)
	if to == leader {
		return rank == 0
	}
	return (rank == 0 || rank < s.LeaderRank(g, leader)) && (!onProbation || s.IsLastResort(g, leader))
}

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

// This file chooses the moves that nobody has named: those that let a group survive more, and those that even
// out the nodes. It works them all out on paper, because a first move may gain nothing without a second.
//
// Why a plan ends, and why making some of its moves and planning again ends too:
//   - A voter changes its zone only for one that has fewer of the group's voters. That never lowers what the
//     group survives, so what has been spread stays so.
//   - A move that spreads goes to a zone with at least two voters fewer, and there are only so many of those.
//   - A move that evens out goes to a node with at least two replicas fewer. That lowers the sum of the squares
//     of the nodes' replicas.
//   - A group that grows only gains members, up to a limit.

// A Proposal is a move that the cluster should make.
type Proposal struct {
	Group   Group
	Move    catalogue.Move
	Purpose service.Purpose
	// Copies is false if the new replica is a learner already.
	Copies bool
}

// Takers returns the nodes that can take a replica of a group, or a vote for the one that they have.
type Takers func(*catalogue.Group) []engine.NodeID

// Improve returns the moves after which the groups survive as much as they can. Those of one group are in
// the order in which they must be made. It leaves out the groups for which Held has a reason.
func Improve(s *catalogue.State, groups []Group, takers Takers) []Proposal {
	d := newDraft(s, groups, takers)
	d.improve()
	return d.proposals
}

// Rebalance returns the moves of Settle, those of Improve for the other groups, and then those that even out the
// nodes' replicas. Of groups that would do equally well for that, it prefers the earlier.
func Rebalance(s *catalogue.State, groups []Group, takers Takers) []Proposal {
	d := newDraft(s, groups, takers)
	d.settle(groups, takers)
	d.layouts = slices.DeleteFunc(d.layouts, func(l *layout) bool { // their layouts are out of date now
		return slices.ContainsFunc(d.proposals, func(p Proposal) bool { return p.Group.ID == l.ID })
	})
	d.improve()
	d.evenOut()
	return d.proposals
}

// Improvable returns the groups for which Improve may have a move, by the catalogue alone.
func Improvable(s *catalogue.State, takers Takers) (groups []*catalogue.Group) {
	d, zoned := &draft{state: s, load: map[engine.NodeID]int{}}, health.HasZones(s)
	for _, g := range s.AllGroups() {
		mayGrow := g.System || g.Vacant > 0
		if !zoned && !mayGrow || g.IsTied() || operation.Blocker(operation.Improvement, g, nil) != operation.None {
			continue
		}
		voters := g.Voters()
		if now := health.Survives(len(voters), health.SpreadOf(s, voters)); !mayGrow && now.Zones == now.Nodes {
			continue // the usual case, which need not look at all nodes
		}
		if g.HasFixedMembers(s) {
			continue
		}
		unseen := Group{State: s, Group: g, Status: new(service.GroupStatus)}
		if d.improveOnce(&layout{Group: unseen, voters: voters, learners: slices.Clone(g.Learners), takers: takers(g)}) {
			groups = append(groups, g)
		}
	}
	return groups
}

// Held says why the cluster chooses no move for a group now, or returns "". The result "passing" is false
// if that is the operator's choice, or due to the group's engine.
func (g Group) Held() (why string, passing bool) {
	h := &g.Status.Health
	stays := func(id engine.NodeID) bool { return g.isMember(id) && g.State.Node(id) != nil && !g.isLeaving(id) }
	switch busy := operation.Blocker(operation.Improvement, g.Group, g.Status); {
	case g.HasFixedMembers(g.State):
		return "its engine cannot change its members", false
	case g.IsTied():
		return "it is tied to its nodes", false
	case busy != operation.None:
		return g.describe(busy), true
	case g.CheckSteady() != nil, !h.Serves, h.Working < h.Voters:
		return "not all of its voters work", true
	case h.Voters < h.Wanted:
		return "it has too few voters", true
	case slices.ContainsFunc(h.Problems, service.Problem.NeedsEveryReplica):
		return "it has a critical problem", true // the replica that would go may have the only right state
	case len(g.Placed) != len(g.Status.Membership.Members), slices.ContainsFunc(g.Placed, func(id engine.NodeID) bool { return !stays(id) }):
		return "a drain or another change of its members is not finished", true
	}
	return "", false
}

// A layout is a group's members after the moves that have been proposed so far.
type layout struct {
	Group
	voters, learners []engine.NodeID
	takers           []engine.NodeID
}

// spare returns the takers that have no vote, and may get one.
func (l *layout) spare() []engine.NodeID {
	return slices.DeleteFunc(l.State.On(catalogue.Active, l.takers), func(id engine.NodeID) bool { return slices.Contains(l.voters, id) })
}

// keepsLeaderPlace reports whether a voter is left where the leader should be, if one is there now.
func (l *layout) keepsLeaderPlace(from, to engine.NodeID) bool {
	mayLead := func(id engine.NodeID) bool { return l.State.MayLead(l.Group.Group, id) }
	return !mayLead(from) || mayLead(to) || slices.ContainsFunc(l.voters, func(id engine.NodeID) bool { return id != from && mayLead(id) })
}

// A draft is the cluster after the moves that have been proposed so far.
type draft struct {
	state     *catalogue.State
	layouts   []*layout
	load      map[engine.NodeID]int // the replicas of each node
	proposals []Proposal
}

func newDraft(s *catalogue.State, groups []Group, takers Takers) *draft {
	d := &draft{state: s, load: map[engine.NodeID]int{}}
	for _, g := range s.AllGroups() {
		for _, id := range g.Placed {
			if m := g.Move; m == nil || m.From != id || m.InPlace() {
				d.load[id]++
			}
		}
	}
	for _, g := range groups {
		if why, _ := g.Held(); why != "" || len(s.StrayVoters(g.Group)) > 0 {
			continue
		}
		l := &layout{Group: g, takers: takers(g.Group)}
		for _, id := range g.Placed {
			if g.isVoter(id) {
				l.voters = append(l.voters, id)
			} else {
				l.learners = append(l.learners, id)
			}
		}
		if g.System {
			d.layouts = slices.Insert(d.layouts, 0, l) // no other group can move without it
		} else {
			d.layouts = append(d.layouts, l)
		}
	}
	return d
}

func (d *draft) zone(id engine.NodeID) string { return health.ZoneOf(d.state, id) }

// propose adds a move, and applies it to the draft.
func (d *draft) propose(l *layout, m catalogue.Move, why service.Purpose) {
	m.Planned = true
	copies := m.To != "" && !slices.Contains(l.learners, m.To)
	d.proposals = append(d.proposals, Proposal{Group: l.Group, Move: m, Purpose: why, Copies: copies})
	if copies {
		l.learners = append(l.learners, m.To)
		d.load[m.To]++
	}
	if m.Vote {
		l.learners = slices.DeleteFunc(l.learners, func(id engine.NodeID) bool { return slices.Contains(m.Targets(), id) })
		l.voters = append(l.voters, m.Targets()...)
	}
	isOld := func(id engine.NodeID) bool { return id == m.From }
	l.voters, l.learners = slices.DeleteFunc(l.voters, isOld), slices.DeleteFunc(l.learners, isOld)
	if m.Demotes() {
		l.learners = append(l.learners, m.From)
	} else if m.From != "" {
		d.load[m.From]--
	}
}

func (d *draft) improve() {
	for _, l := range d.layouts {
		for d.improveOnce(l) {
		}
	}
}

func (d *draft) improveOnce(l *layout) bool { return d.grow(l) || d.spread(l) || d.cover(l) }

// bestFor returns the best of some nodes for the next vote. A learner needs no copy.
func (d *draft) bestFor(l *layout, voters health.Spread, nodes []engine.NodeID) engine.NodeID {
	return slices.MinFunc(nodes, func(a, b engine.NodeID) int {
		return cmp.Or(
			cmp.Compare(voters[d.zone(a)], voters[d.zone(b)]),
			trueFirst(slices.Contains(l.learners, a), slices.Contains(l.learners, b)),
			trueFirst(d.state.MayLead(l.Group.Group, a), d.state.MayLead(l.Group.Group, b)),
			cmp.Compare(d.load[a], d.load[b]),
			cmp.Compare(a, b))
	})
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// grow gives a group the next votes that it lacks: first the learners, and then one move that promotes them all.
func (d *draft) grow(l *layout) bool {
	votes := d.state.VotesToGain(l.Group.Group, len(l.voters))
	if votes == 0 || votes > len(l.spare()) || l.GrowsOnlyByHand(d.state, len(l.voters)) {
		return false
	}
	add, promote := service.RestoreVoters, service.RestoreVoters
	if d.state.SystemMayGrow(l.Group.Group) {
		add, promote = service.AddSystemLearner, service.PromoteSystemLearners
	}
	spare, voters := l.spare(), health.SpreadOf(d.state, l.voters)
	var chosen []engine.NodeID
	for range votes {
		to := d.bestFor(l, voters, spare)
		if l.ChangesByEras(d.state) { // it has no learners, and gains one voter at a time
			d.propose(l, catalogue.Move{To: to, Vote: true}, promote)
			return true
		}
		if !slices.Contains(l.learners, to) {
			d.propose(l, catalogue.Move{To: to}, add)
		}
		voters[d.zone(to)]++
		chosen = append(chosen, to)
		spare = slices.DeleteFunc(spare, func(id engine.NodeID) bool { return id == to })
	}
	m := catalogue.Move{To: chosen[0], Vote: true}
	if len(chosen) > 1 {
		m.Second = chosen[1]
	}
	d.propose(l, m, promote)
	return true
}

// spread moves a voter from the fullest zone to the emptiest, if the best placement survives more than this one.
// The fullest zone then has two voters or more, so one can stay where the leader should be.
func (d *draft) spread(l *layout) bool {
	spare, voters := l.spare(), health.SpreadOf(d.state, l.voters)
	if health.Survives(len(l.voters), voters).Zones >= health.MostZones(voters, health.SpreadOf(d.state, spare)) {
		return false
	}
	to := d.bestFor(l, voters, slices.DeleteFunc(spare, func(id engine.NodeID) bool { return d.zone(id) == service.NoZone }))
	from := slices.MinFunc(l.voters, func(a, b engine.NodeID) int {
		return cmp.Or(
			cmp.Compare(voters[d.zone(b)], voters[d.zone(a)]),
			trueFirst(l.keepsLeaderPlace(a, to), l.keepsLeaderPlace(b, to)),
			cmp.Compare(d.load[b], d.load[a]),
			trueFirst(a != l.Status.Leader, b != l.Status.Leader),
			cmp.Compare(a, b))
	})
	d.propose(l, catalogue.Move{From: from, To: to, Vote: true}, service.SpreadVoters)
	return true
}

// cover gives the system group a learner in a zone in which it has no replica.
func (d *draft) cover(l *layout) bool {
	if !l.System {
		return false
	}
	spare := l.spare()
	zones := health.Uncovered(health.SpreadOf(d.state, slices.Concat(l.voters, l.learners)), health.SpreadOf(d.state, spare))
	if len(zones) == 0 {
		return false
	}
	there := slices.DeleteFunc(spare, func(id engine.NodeID) bool { return d.zone(id) != zones[0] })
	d.propose(l, catalogue.Move{To: d.bestFor(l, nil, there)}, service.CoverZone)
	return true
}

// evenOut closes the widest gaps between nodes first, so that few replicas move twice. The system group stays,
// because it is little work, and its places are chosen for the zones.
func (d *draft) evenOut() {
	widest := 0
	for _, n := range d.load {
		widest = max(widest, n)
	}
	for gap := widest; gap >= 2; {
		before := len(d.proposals)
		for _, l := range d.layouts {
			if !l.System {
				d.relieve(l, gap)
			}
		}
		if len(d.proposals) == before {
			gap -= max(1, gap/4)
		}
	}
}

// relieve moves one of a group's voters to a node that has at least so many replicas fewer, if it can.
func (d *draft) relieve(l *layout, gap int) {
	voters := health.SpreadOf(d.state, l.voters)
	var best catalogue.Move
	for _, to := range l.spare() {
		for _, from := range l.voters {
			wide := d.load[from] - d.load[to]
			if wide >= gap && !slices.Contains(l.learners, to) && d.keepsZones(l, voters, from, to) && l.keepsLeaderPlace(from, to) {
				best, gap = catalogue.Move{From: from, To: to, Vote: true}, wide+1
			}
		}
	}
	if best.To != "" {
		d.propose(l, best, service.EvenOut)
	}
}

// keepsZones reports whether a move leaves the voters as well spread, and makes the group need no other zone.
func (d *draft) keepsZones(l *layout, voters health.Spread, from, to engine.NodeID) bool {
	old, fresh := d.zone(from), d.zone(to)
	if old == fresh || old == service.NoZone || fresh == service.NoZone {
		return old == fresh
	}
	needs := func(count int) bool { return count > health.Survives(len(l.voters), voters).Nodes }
	return voters[fresh] < voters[old] && needs(voters[fresh]+1) == needs(voters[fresh])
}

package placer

import (
	"cmp"
	"maps"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

// movesMax is how many repairs a node begins at a time, and how many planned moves the whole cluster has. The two are
// counted apart, so that neither kind can starve the other.
const movesMax = 4

// goals say what a round is for.
type goals struct {
	// The standing goals, of the leader of the system group.
	finish         bool // the moves that the catalogue has
	lost           []engine.NodeID
	standby, zones bool

	// The goals of a caller.
	drain     engine.NodeID
	shrink    bool
	rebalance bool
}

// A cause is the reason for a choice.
type cause int

const (
	finishing cause = iota
	yielding        // a planned move is undone, to make way for a repair
	repairing
	draining
	improving
	rebalancing
)

// A choice is a move to work on now.
type choice struct {
	plan.Proposal
	cause cause
}

func (c *choice) isCallers() bool { return c.cause == draining || c.cause == rebalancing }

// A decision is the result of a round.
type decision struct {
	choices []*choice
	// waits says why a repair or a planned move does not begin yet, and refused why no node takes a planned move.
	waits, refused map[engine.UUID]string
	// planned has all planned moves, including those that come later.
	planned []plan.Proposal
	// toDrain is the next group of a drain, and drainErr says why that cannot move now.
	toDrain  plan.Group
	drainErr error
}

// chooser is a decision in the making. Its facts count the choices so far as running.
type chooser struct {
	facts
	goals
	decision
}

// choose decides what moves now. It is pure. A goal that comes earlier has the first claim on a group and on a node's room.
func choose(f *facts, want goals) decision {
	c := &chooser{facts: *f, goals: want, decision: decision{waits: map[engine.UUID]string{}, refused: map[engine.UUID]string{}}}
	c.nodes, c.running = maps.Clone(f.nodes), map[engine.UUID]*choice{}
	maps.Copy(c.running, f.running)

	c.finishMoves()
	c.replaceLost()
	c.drainNode()
	c.planMoves() // the standby, then size and zones, then balance
	return c.decision
}

// concerns returns the groups that choose needs facts about, by the catalogue alone. It is nil in a cluster at rest, whose
// nodes are then asked nothing.
func (want goals) concerns(s *catalogue.State, candidates []engine.NodeID, p past) []*catalogue.Group {
	ready := func(g *catalogue.Group) []engine.NodeID {
		return slices.DeleteFunc(slices.Clone(candidates), func(id engine.NodeID) bool { return p.hesitation(s, g, id) != "" })
	}
	var mayGain []*catalogue.Group
	if want.standby {
		mayGain = plan.Unsettled(s, ready)
	}
	if want.zones {
		mayGain = append(mayGain, plan.Improvable(s, ready)...)
	}
	isDue := func(g *catalogue.Group) bool {
		canHelp := want.attends(s, g, p) && (g.Move != nil || p.repairsLeft() > 0)
		return canHelp || want.rebalance || slices.Contains(g.Placed, want.drain) || slices.Contains(mayGain, g)
	}
	all := s.AllGroups()
	if !slices.ContainsFunc(all, isDue) {
		return nil
	}
	return slices.DeleteFunc(all, func(g *catalogue.Group) bool { // those that move take room on their new nodes
		return !isDue(g) && g.Move == nil && p.running[g.ID] == nil
	})
}

// attends reports whether a group is due for a repair, or for help with its move.
func (want goals) attends(s *catalogue.State, g *catalogue.Group, p past) bool {
	switch idle := p.running[g.ID] == nil; {
	case p.rests[g.ID]:
		return false
	case g.Move != nil:
		return want.finish && (idle || g.Move.Planned && len(want.lostOf(g.Voters())) > 0)
	default:
		return idle && len(want.lostOf(g.Placed)) > 0 && !g.HasFixedMembers(s)
	}
}

func (want goals) lostOf(ids []engine.NodeID) []engine.NodeID {
	return slices.DeleteFunc(slices.Clone(want.lost), func(id engine.NodeID) bool { return !slices.Contains(ids, id) })
}

func (c *chooser) take(why cause, p plan.Proposal) {
	if p.Copies = p.Move.To != "" && !slices.Contains(p.Group.Placed, p.Move.To); p.Copies {
		c.reserve(p.Move.To, p.Group.Group)
	}
	chosen := &choice{p, why}
	c.choices, c.running[p.Group.ID] = append(c.choices, chosen), chosen
}

func (c *chooser) finishMoves() {
	for _, g := range c.groups {
		switch {
		case g.Move == nil || !c.attends(c.state, g.Group, c.past) || !health.HasLeader(g.Status):
		case c.delaysRepair(g):
			c.take(yielding, plan.Proposal{Group: g, Move: *g.Move})
		case c.running[g.ID] == nil:
			c.take(finishing, plan.Proposal{Group: g, Move: *g.Move})
		}
	}
}

// delaysRepair reports whether a group's planned move, which may copy for hours, is all that keeps a lost voter from being replaced.
func (c *chooser) delaysRepair(g plan.Group) bool {
	m, lost := g.Move, c.lostOf(g.Voters())
	votes := health.Of(g.Status, m.To).Suffrage == engine.Voter.String()
	if len(lost) == 0 || !m.Planned || m.Back || m.To == "" || votes || slices.Contains(lost, m.From) {
		return false
	}
	undone := *g.Group
	undone.Move = nil
	undone.Placed = slices.DeleteFunc(slices.Clone(g.Placed), func(id engine.NodeID) bool { return m.Added && id == m.To })
	g.Group = &undone
	repair, _ := c.repair(g, lost)
	return repair != nil && !c.failed[try{g.ID, repair.To}].isRecent // or one that keeps failing would undo move after move
}

// repairsLeft is how many more repairs may begin.
func (p past) repairsLeft() int {
	left := movesMax
	for _, r := range p.running {
		if r.cause == repairing {
			left--
		}
	}
	return left
}

func (c *chooser) replaceLost() {
	left := c.repairsLeft()
	for _, g := range c.byLastFailure() {
		if g.Move != nil || !c.attends(c.state, g.Group, c.past) {
			continue
		}
		switch m, err := c.repair(g, c.lostOf(g.Placed)); {
		case m != nil && left > 0:
			c.take(repairing, plan.Proposal{Group: g, Move: *m})
			left--
		case m != nil:
			c.waits[g.ID] = othersFirst
		case err != nil && health.HasLeader(g.Status): // a lost quorum is a problem of its own
			c.waits[g.ID] = err.Error()
		}
	}
}

const othersFirst = "other groups move first"

// byLastFailure puts the groups whose moves have failed last, or a few that always fail would use up movesMax.
func (c *chooser) byLastFailure() []plan.Group {
	last := map[engine.UUID]int64{}
	for t, f := range c.failed {
		last[t.group] = max(last[t.group], f.at.UnixNano())
	}
	return slices.SortedStableFunc(slices.Values(c.groups), func(a, b plan.Group) int { return cmp.Compare(last[a.ID], last[b.ID]) })
}

// drainNode chooses no move before the node is marked, which its caller does once all replicas have a place to go.
func (c *chooser) drainNode() {
	groups := slices.DeleteFunc(slices.Clone(c.groups), func(g plan.Group) bool { return !slices.Contains(g.Placed, c.drain) })
	if len(groups) == 0 {
		return
	}
	evacuate := func(g plan.Group) (*catalogue.Move, error) {
		if g.Move == nil && c.running[g.ID] != nil {
			return nil, engine.ErrChangeInProgress.Because("another change of group %q came first", g.Name)
		}
		return c.evacuate(g, c.drain, c.shrink)
	}
	c.toDrain, c.drainErr = plan.NextToDrain(groups, evacuate)
	if n := c.state.Node(c.drain); c.drainErr == nil && (n == nil || n.Draining) {
		if m, _ := evacuate(c.toDrain); m != nil {
			c.take(draining, plan.Proposal{Group: c.toDrain, Move: *m})
		}
	}
}

func (c *chooser) planMoves() {
	var wishes []plan.Proposal // what would move if every node were fit
	takers, anyNode := c.takers(), func(*catalogue.Group) []engine.NodeID { return c.candidates() }
	if c.standby || c.rebalance {
		wishes = plan.Settle(c.state, c.groups, anyNode)
	}
	if c.zones || c.rebalance {
		wishes = append(wishes, plan.Improve(c.state, c.groups, anyNode)...)
	}
	why := improving
	if c.rebalance {
		bySize := func(a, b plan.Group) int { return cmp.Compare(c.bytes[a.ID], c.bytes[b.ID]) }
		why, c.planned = rebalancing, plan.Rebalance(c.state, slices.SortedStableFunc(slices.Values(c.groups), bySize), takers)
	} else if c.standby {
		if c.planned = plan.Settle(c.state, c.groups, takers); c.zones {
			c.planned = append(c.planned, plan.Improve(c.state, c.groups, takers)...)
		}
	}
	for _, wish := range wishes {
		if id := wish.Group.ID; wish.Move.To != "" && c.refused[id] == "" {
			c.refused[id] = c.objection(wish.Move.To, wish.Group)
		}
	}
	for _, p := range c.planned {
		delete(c.refused, p.Group.ID)
	}
	c.beginPlanned(why)
}

// beginPlanned takes the first move of each group, if its node has room for it beside the earlier ones.
func (c *chooser) beginPlanned(why cause) {
	left, seen := movesMax, map[engine.UUID]bool{}
	for _, g := range c.state.AllGroups() {
		if r := c.running[g.ID]; g.Move != nil && g.Move.Planned || r != nil && r.Move.Planned {
			left--
		}
	}
	for _, p := range c.planned {
		id := p.Group.ID
		switch {
		case seen[id] || c.running[id] != nil:
		case left <= 0 || c.waits[id] == othersFirst, p.Copies && c.judge(p.Move.To, p.Group).fitness != fit:
			c.waits[id] = cmp.Or(c.waits[id], othersFirst)
		default:
			p.Move.Auto = why == improving && !p.Move.Sites // an operator has asked for the standby
			c.take(why, p)
			left--
		}
		seen[id] = true
	}
}

package placer

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

// This file turns verdicts and past failures into the nodes that package plan may choose from.

// A rank orders the nodes for a move that is needed. That a node is new does not count: it may have been started for this.
type rank struct {
	fitness fitness
	failed  time.Time
}

// compare puts the oldest failure first, so every node gets its turn before any gets another.
func (a rank) compare(b rank) int {
	if a.fitness == full || b.fitness == full {
		return cmp.Compare(a.fitness, b.fitness)
	}
	return cmp.Or(a.failed.Compare(b.failed), cmp.Compare(a.fitness, b.fitness))
}

// toBest offers ever worse nodes to a function until it takes one. So a replica is dropped only if all nodes are unable.
func (f *facts) toBest(g plan.Group, move func([]engine.NodeID) (*catalogue.Move, error)) (*catalogue.Move, error) {
	var able []engine.NodeID
	ranks := map[engine.NodeID]rank{}
	for _, id := range f.candidates() {
		if v := f.judge(id, g); v.fitness != unable && !slices.Contains(g.Placed, id) {
			able, ranks[id] = append(able, id), rank{v.fitness, f.failed[try{g.ID, id}].at}
		}
	}
	byRank := func(a, b engine.NodeID) int { return ranks[a].compare(ranks[b]) }
	slices.SortStableFunc(able, byRank)
	for n := 1; n < len(able); n++ {
		if byRank(able[n-1], able[n]) == 0 {
			continue
		}
		if m, _ := move(able[:n]); m != nil && m.To != "" {
			return m, nil
		}
	}
	m, err := move(able)
	if m != nil && ranks[m.To].fitness == full {
		return nil, f.judge(m.To, g).why
	}
	return m, err
}

// evacuate is plan.Group.Evacuate to the best node.
func (f *facts) evacuate(g plan.Group, from engine.NodeID, shrink bool) (*catalogue.Move, error) {
	m, err := f.toBest(g, func(nodes []engine.NodeID) (*catalogue.Move, error) { return g.Evacuate(from, nodes, shrink) })
	if errors.Is(err, engine.ErrConflict) {
		if reasons := f.ruledOut(g); reasons != "" {
			err = engine.ErrConflict.Because("%s (%s)", err, reasons)
		}
	}
	return m, err
}

// repair is plan.Group.Repair to the best node, with the reason if there is no move. The group has a replica on each lost node.
func (f *facts) repair(g plan.Group, lost []engine.NodeID) (*catalogue.Move, error) {
	m, err := f.toBest(g, func(nodes []engine.NodeID) (*catalogue.Move, error) { return g.Repair(lost, nodes), nil })
	if m != nil || err != nil {
		return m, err
	}
	if _, err := g.Evacuate(lost[0], nil, false); err == nil || plan.CanWait(err) {
		return nil, err
	}
	return nil, engine.ErrConflict.Because("no node can take the replica from %s: %s",
		f.state.NameOf(lost[0]), cmp.Or(f.ruledOut(g), "start another node"))
}

// ruledOut says why nodes without a replica of a group are unable to take one.
func (f *facts) ruledOut(g plan.Group) string {
	var reasons []string
	for id := range f.nodes {
		if v := f.judge(id, g); v.fitness == unable && !slices.Contains(g.Placed, id) {
			reasons = append(reasons, v.why.Error())
		}
	}
	return someOf(reasons)
}

// objection says why a planned move does not go to a node, or returns "".
func (c *chooser) objection(id engine.NodeID, g plan.Group) string {
	if v := c.judge(id, g); v.fitness != fit {
		return v.why.Error()
	}
	if c.rebalance { // an operator need not wait
		return ""
	}
	return c.hesitation(c.state, g.Group, id)
}

// takers returns the nodes for planned moves. Of those that have failed lately, one is left out if another node of its zone
// has not, or earlier. The last one stays: it may have been repaired.
func (c *chooser) takers() plan.Takers {
	examined := map[engine.UUID]plan.Group{}
	for _, g := range c.groups {
		examined[g.ID] = g
	}
	return func(g *catalogue.Group) []engine.NodeID {
		ids := slices.DeleteFunc(c.candidates(), func(id engine.NodeID) bool { return c.objection(id, examined[g.ID]) != "" })
		return slices.DeleteFunc(slices.Clone(ids), func(id engine.NodeID) bool {
			failed := c.failed[try{g.ID, id}]
			return failed.isRecent && slices.ContainsFunc(ids, func(other engine.NodeID) bool {
				standsIn := !slices.Contains(g.Placed, other) && health.ZoneOf(c.state, other) == health.ZoneOf(c.state, id)
				return standsIn && c.failed[try{g.ID, other}].at.Before(failed.at)
			})
		})
	}
}

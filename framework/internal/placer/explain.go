package placer

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

// Explain says why moves wait, from answers about all groups. Any node can: it makes the choice of the leader of the system
// group, by its own memory and ReplaceAfter. The results are notes, because what calls for a move is a problem already.
func (p *Placer) Explain(v *view.View, answers health.Survey) []service.Problem {
	roster := p.cfg.Gossip.Roster(v)
	known := p.memory.recall(v, roster, time.Now())
	known.rests = nil
	want, candidates := standingGoals(v, roster, known), roster.Candidates()
	concerned := want.concerns(v.State, candidates, past{}) // including those that wait for a new or failed node
	groups := slices.DeleteFunc(v.State.AllGroups(), func(g *catalogue.Group) bool {
		return !slices.Contains(concerned, g) && drainedOf(v.State, g) == ""
	})
	if len(groups) == 0 {
		return nil
	}
	return explain(newFacts(v.State, groups, answers, candidates, known), want)
}

// drainedOf returns a node of a group that is being drained, or "".
func drainedOf(s *catalogue.State, g *catalogue.Group) engine.NodeID {
	for _, id := range g.Placed {
		if n := s.Node(id); n != nil && n.Draining {
			return id
		}
	}
	return ""
}

func explain(f *facts, want goals) (notes []service.Problem) {
	d, index := choose(f, want), map[string]int{}
	for _, g := range f.groups {
		why := cmp.Or(d.waits[g.ID], d.refused[g.ID])
		if from := drainedOf(f.state, g.Group); why == "" && from != "" && g.Move == nil && health.HasLeader(g.Status) {
			why = f.whyDrainWaits(g, from)
		}
		if why == "" {
			continue
		}
		if _, seen := index[why]; !seen {
			index[why] = len(notes)
			notes = append(notes, service.Problem{
				Name: "move-waits", Severity: service.Note, Text: "a move is waiting: " + why, Command: "diarchy group status " + g.Name,
			})
		}
		notes[index[why]].Groups = append(notes[index[why]].Groups, g.Name)
	}
	return notes
}

// whyDrainWaits returns "" if the replica can move. The catalogue does not say whether a drain may shrink groups.
func (f *facts) whyDrainWaits(g plan.Group, from engine.NodeID) string {
	_, err := f.repair(g, []engine.NodeID{from})
	if err == nil {
		return ""
	}
	if shrink, _ := f.evacuate(g, from, true); shrink != nil {
		return err.Error() + ". A drain with --shrink does not wait, but drops the replica"
	}
	return err.Error()
}

// CheckStandby returns ErrConflict if some zones cannot become the standby, because the other nodes cannot run a group whose
// votes they would get. Half of a switch would leave a cluster that needs both sites. It returns ErrUnsupported if a group has fixed members.
func (p *Placer) CheckStandby(ctx context.Context, zones []string) error {
	p.cfg.Renew(ctx)
	v := p.cfg.Views.Get()
	if err := catalogue.CheckStandbyIsPossible(v.State); err != nil && len(zones) > 0 { // before any advice that would be in vain
		return err
	}
	losesVote := func(id engine.NodeID) bool {
		n := v.Nodes[id]
		return n != nil && n.Site == catalogue.Active && slices.Contains(zones, n.Zone)
	}
	groups := slices.DeleteFunc(v.State.AllGroups(), func(g *catalogue.Group) bool {
		return g.IsTied() || !slices.ContainsFunc(g.Voters(), losesVote)
	})
	if len(groups) == 0 {
		return nil
	}
	places := slices.DeleteFunc(p.cfg.Gossip.Roster(v).Candidates(), func(id engine.NodeID) bool { return slices.Contains(zones, v.Nodes[id].Zone) })
	f := newFacts(v.State, groups, p.cfg.Ask(ctx, v.State, groups), places, past{})
	for _, g := range f.groups {
		if err := f.checkVotes(g); err != nil {
			return err
		}
	}
	return nil
}

// checkVotes returns an error if too many of f.nodes would refuse a group's votes. That there are too few nodes at all is
// for the catalogue to say.
func (f *facts) checkVotes(g plan.Group) error {
	var reasons []string
	voters := g.Voters()
	for id := range f.nodes {
		if v := f.judge(id, g); v.fitness != fit && !slices.Contains(voters, id) {
			reasons = append(reasons, v.why.Error())
		}
	}
	if able := len(f.nodes) - len(reasons); able < len(voters) && len(f.nodes) >= len(voters) {
		return engine.ErrConflict.Because("nothing was changed, because group %q has %d voters, and only %d of the nodes that would vote "+
			"can run it: %s; fix that, and repeat the command", g.Name, len(voters), able, someOf(reasons))
	}
	return nil
}

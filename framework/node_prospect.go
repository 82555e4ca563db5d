package framework

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/internal/room"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/plan"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// This file says which nodes can take the replicas that the cluster moves by its own choice.

// A prospect is what the nodes have answered about some groups, and about their own room.
type prospect struct {
	state  *catalogue.State
	groups []plan.Group
	// nodes are those that are free and have answered, less the room for the replicas that are moving to them.
	nodes map[engine.NodeID]service.NodeInfo
	bytes map[engine.UUID]int64 // -1 if that is not known
	needs map[engine.UUID]room.Need
}

// prospect asks about the given groups, and about those that are moving.
func (pl *planner) prospect(ctx context.Context, v *view.View, groups []*catalogue.Group) *prospect {
	for _, g := range v.State.AllGroups() {
		if g.Move != nil && !slices.Contains(groups, g) {
			groups = append(groups, g)
		}
	}
	ask := func() *prospect {
		return newProspect(v.State, groups, pl.survey.askAbout(ctx, v.State, groups), pl.gossip.Roster(v).Candidates())
	}
	p := ask()
	unmeasured := func(g plan.Group) bool {
		return p.bytes[g.ID] < 0 && g.Durability != "memory" && health.HasLeader(g.Status)
	}
	if slices.ContainsFunc(p.groups, unmeasured) && notify.Sleep(ctx, pl.cfg.Tick) {
		return ask() // the first question has made the leaders measure their files
	}
	return p
}

func newProspect(s *catalogue.State, groups []*catalogue.Group, answers health.Survey, candidates []engine.NodeID) *prospect {
	p := &prospect{state: s, nodes: map[engine.NodeID]service.NodeInfo{}}
	p.bytes, p.needs = map[engine.UUID]int64{}, map[engine.UUID]room.Need{}
	for _, id := range candidates {
		if a := answers[id]; a.Reached {
			p.nodes[id] = room.WithPlaced(a.Info, s)
		}
	}
	for _, g := range groups {
		reports := answers.On(g.ID)
		judged := forPlan(s, g, reports)
		p.groups = append(p.groups, judged)
		use, leader := health.UsageOf(judged.Status), reports.Best()
		switch {
		case use.Counted:
			p.bytes[g.ID] = use.Size
		case g.System:
			encoded, _ := json.Marshal(s) // no field can fail
			p.bytes[g.ID] = int64(len(encoded))
		default:
			p.bytes[g.ID] = cmp.Or(leader.FileBytes, -1)
		}
		p.needs[g.ID] = room.NeedOf(g.GroupSpec, max(0, p.bytes[g.ID]), use.Counted && !leader.Durable)
		if m := g.Move; m != nil && m.Added {
			if info, free := p.nodes[m.To]; free {
				p.nodes[m.To] = p.needs[g.ID].TakenFrom(info)
			}
		}
	}
	return p
}

// refusal says why one of p.nodes cannot take a replica of a group, or a vote for the one that it has. It is "" if it can.
func (p *prospect) refusal(id engine.NodeID, g *catalogue.Group) string {
	info := p.nodes[id]
	if why := room.CannotRun(p.state, id, info, g.GroupSpec); why != "" {
		return why
	}
	switch err := room.ForReplica(info, g.GroupSpec); {
	case info.Disk.Hangs > 0:
		return "the disk of node " + info.Name + " hangs"
	case len(info.Short) > 0:
		return health.DescribeShortage(info.Name, info.Short[0])
	case err != nil:
		return err.Error()
	case service.IsDeployed(g.Machine) && info.Deploy == nil:
		return "node " + info.Name + " takes no deployed programs"
	case slices.Contains(g.Placed, id):
		return ""
	}
	return p.needs[g.ID].Unmet(info)
}

// candidates is the plan.Takers of a cluster in which no node has a refusal.
func (p *prospect) candidates(*catalogue.Group) []engine.NodeID {
	return slices.Sorted(maps.Keys(p.nodes))
}

// takers is a plan.Takers.
func (p *prospect) takers(g *catalogue.Group) []engine.NodeID {
	return slices.DeleteFunc(p.candidates(g), func(id engine.NodeID) bool { return p.refusal(id, g) != "" })
}

// refused returns the groups that have none of the proposals, and would survive more but for a node's refusal.
func (p *prospect) refused(proposals []plan.Proposal) (skipped []service.SkippedGroup) {
	seen := map[engine.UUID]bool{}
	for _, proposal := range proposals {
		seen[proposal.Group.ID] = true
	}
	for _, wish := range slices.Concat(plan.Settle(p.state, p.groups, p.candidates), plan.Improve(p.state, p.groups, p.candidates)) {
		if wish.Move.To == "" {
			continue
		}
		if why := p.refusal(wish.Move.To, wish.Group.Group); why != "" && !seen[wish.Group.ID] {
			skipped, seen[wish.Group.ID] = append(skipped, service.SkippedGroup{Group: wish.Group.Name, Why: why}), true
		}
	}
	return skipped
}

// mayBegin returns the proposals that can begin now: the first of each group, if its node has room for it beside the
// earlier ones, and only so many that the whole cluster has no more than beginsMax planned moves, however long these take.
func (p *prospect) mayBegin(proposals []plan.Proposal) (now []plan.Proposal) {
	most, seen, nodes := beginsMax, map[engine.UUID]bool{}, maps.Clone(p.nodes)
	for _, g := range p.state.AllGroups() {
		if g.Move != nil && g.Move.Planned {
			most--
		}
	}
	for _, proposal := range proposals {
		var need room.Need
		if proposal.Copies {
			need = p.needs[proposal.Group.ID]
		}
		if to := proposal.Move.To; len(now) < most && !seen[proposal.Group.ID] && (to == "" || need.Unmet(nodes[to]) == "") {
			now, nodes[to] = append(now, proposal), need.TakenFrom(nodes[to])
		}
		seen[proposal.Group.ID] = true
	}
	return now
}

func (p *prospect) describe(proposal plan.Proposal) service.PlannedMove {
	m := service.PlannedMove{Group: proposal.Group.Name, From: p.state.NameOf(proposal.Move.From), Purpose: proposal.Purpose}
	for _, id := range proposal.Move.Targets() {
		m.To = append(m.To, p.state.NameOf(id))
	}
	if proposal.Copies {
		m.Bytes = p.bytes[proposal.Group.ID]
	}
	return m
}

// failedFor is how long a failed move of a command counts at first.
const failedFor = 10 * time.Minute

// failedMoves remembers the moves of Rebalance that have failed, or a repeated command would choose the same node for ever.
type failedMoves struct {
	mu    sync.Mutex
	tries plan.Backoff[try]
}

func (f *failedMoves) note(t try) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.tries.Impose(t, failedFor, time.Now())
}

// among leaves out the takers on which a group has failed, if another node of their zone can stand in. The last one
// stays: the operator may have mended it, and learns otherwise what is wrong.
func (f *failedMoves) among(s *catalogue.State, takers plan.Takers) plan.Takers {
	return func(g *catalogue.Group) []engine.NodeID {
		f.mu.Lock()
		defer f.mu.Unlock()
		failed := func(id engine.NodeID) bool { return f.tries.Waits(try{g.ID, id}, time.Now()) }
		ids, untried := takers(g), map[string]bool{}
		for _, id := range ids {
			if !failed(id) && !slices.Contains(g.Placed, id) {
				untried[health.ZoneOf(s, id)] = true
			}
		}
		return slices.DeleteFunc(ids, func(id engine.NodeID) bool { return failed(id) && untried[health.ZoneOf(s, id)] })
	}
}

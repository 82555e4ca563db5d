package supervisor

import (
	"context"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Leaders returns the replicas that lead their groups, with or without those that are quiet.
func (sup *Supervisor) Leaders(quietToo bool) map[engine.UUID]*replica.Group {
	led := map[engine.UUID]*replica.Group{}
	for id, r := range sup.All().ByID {
		if g := r.Live(); g != nil && (quietToo || !g.Quiet()) && Leads(g) {
			led[id] = g
		}
	}
	return led
}

// YieldLeadership is links.Config.GiveWay. Of the candidates that may take over, it prefers one that may also keep the leadership.
func (sup *Supervisor) YieldLeadership(ctx context.Context, group engine.UUID, candidates []engine.NodeID) {
	r, live, v := sup.Get(group), sup.Live(group), sup.cfg.Views.Get()
	if r == nil || !Leads(live) || v.ByID[group] == nil {
		return
	}
	if live.Quiet() { // the status of its replicas is seconds old
		live.AskPeers(ctx)
	}
	status := health.Group(v.State, v.ByID[group], r.KnownReports())
	able := slices.DeleteFunc(slices.Clone(candidates), func(id engine.NodeID) bool {
		short := len(sup.cfg.Others.Heard.Node(id).Short) > 0 // it would hand the leadership back
		return short || !health.MayTakeOver(health.Of(&status, id).Condition, health.Of(&status, sup.cfg.ID).Condition)
	})
	if len(able) > 0 {
		live.HandOver(ctx, able[max(0, slices.IndexFunc(able, r.mayLead))], "its node has a narrow link")
	}
}

// Led returns this node's replicas that lead their groups, sorted by the groups' names.
func (sup *Supervisor) Led() []*Replica {
	var out []*Replica
	for _, r := range sup.All().ByID {
		if Leads(r.Live()) {
			out = append(out, r)
		}
	}
	slices.SortFunc(out, func(a, b *Replica) int { return strings.Compare(a.Info().Name, b.Info().Name) })
	return out
}

// Leads reports whether a replica leads its group. It may be nil.
func Leads(g *replica.Group) bool { return g != nil && g.EngineStatus().Role == engine.RoleLeader }

// mayLead implements GroupConfig.MayLead.
func (r *Replica) mayLead(node engine.NodeID) bool {
	v, onProbation := r.cfg.Views.Get(), node != r.cfg.ID && r.cfg.Probation.Left(node) > 0
	if g := v.ByID[r.GroupID]; g != nil {
		return plan.MayHandOver(v.State, g, r.cfg.ID, node, onProbation)
	}
	return !onProbation
}

// leaderRank implements GroupConfig.LeaderRank. A node on probation comes after all that are no last resort.
func (r *Replica) leaderRank(node engine.NodeID) int {
	const last = 1 << 16
	v := r.cfg.Views.Get()
	g := v.ByID[r.GroupID]
	switch {
	case g == nil:
		return 0
	case v.State.IsLastResort(g, node):
		return 2*last + v.State.LeaderRank(g, node)
	case r.cfg.Probation.Left(node) > 0:
		return last + v.State.LeaderRank(g, node)
	}
	return v.State.LeaderRank(g, node)
}

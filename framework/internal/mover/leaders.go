package mover

import (
	"context"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// balanceEvery is how many ticks a node waits before it gives away another leadership.
const balanceEvery = 10

// BalanceLeaders gives leaderships to nodes that lead fewer groups, one at a time.
func (mv *Mover) BalanceLeaders(ctx context.Context) {
	for notify.Sleep(ctx, balanceEvery*mv.cfg.Tick) {
		if g, to := mv.leadershipToGive(ctx); g != nil {
			g.HandOver(ctx, to, "its node leads fewer groups")
		}
	}
}

// leadershipToGive returns a group that this node leads, and a member that should lead it instead.
func (mv *Mover) leadershipToGive(ctx context.Context) (*replica.Group, engine.NodeID) {
	led, v := mv.cfg.Replicas.Led(), mv.cfg.Views.Get()
	ledBy := func(id engine.NodeID) int {
		info := mv.cfg.Others.Heard.Node(id)
		if len(info.Short) > 0 || mv.cfg.Probation.Left(id) > 0 { // it would not keep the leadership, so it counts as no less busy
			return len(led)
		}
		return info.Leads
	}
	for _, r := range led {
		g, live := v.ByID[r.GroupID], r.Live()
		if g == nil || live == nil || live.KeepsLeading() { // between its trials, an upgrade is in no report
			continue
		}
		choose := func() engine.NodeID {
			status := health.Group(v.State, g, r.KnownReports())
			return plan.Group{State: v.State, Group: g, Status: &status}.LessBusyLeader(len(led), ledBy)
		}
		to := choose()
		if to == "" {
			continue
		}
		// Its status is seconds old, and this node may lead more groups just because that one has failed.
		if _, answers := mv.cfg.Others.FreshReplica(ctx, r.GroupID, to); !answers || choose() != to || live.KeepsLeading() {
			break
		}
		return live, to
	}
	return nil, ""
}

package framework

import (
	"context"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/plan"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// leaderBalancer is the part of a node that implements NodeConfig.BalanceLeaders.
type leaderBalancer struct {
	nodeEnv
	replicas *replicaSet
}

// balanceEvery is how many ticks a node waits before it gives away another leadership.
const balanceEvery = 10

// run gives leaderships to nodes that lead fewer groups, one at a time.
func (lb *leaderBalancer) run(ctx context.Context) {
	if !lb.cfg.BalanceLeaders {
		return
	}
	for notify.Sleep(ctx, balanceEvery*lb.cfg.Tick) {
		if g, to := lb.leadershipToGive(ctx); g != nil {
			g.HandOver(ctx, to, "its node leads fewer groups")
		}
	}
}

// leadershipToGive returns a group that this node leads, and a member that should lead it instead.
func (lb *leaderBalancer) leadershipToGive(ctx context.Context) (*replica.Group, engine.NodeID) {
	led, v := lb.replicas.led(), lb.views.Get()
	ledBy := func(id engine.NodeID) int {
		info := lb.others.Heard.Node(id)
		if len(info.Short) > 0 || lb.probation.Left(id) > 0 { // it would not keep the leadership, so it counts as no less busy
			return len(led)
		}
		return info.Leads
	}
	for _, r := range led {
		g, live := v.ByID[r.id], r.live.Load()
		if g == nil || live == nil || live.KeepsLeading() { // between its trials, an upgrade is in no report
			continue
		}
		choose := func() engine.NodeID {
			status := health.Group(v.State, g, r.knownReports())
			return plan.Group{State: v.State, Group: g, Status: &status}.LessBusyLeader(len(led), ledBy)
		}
		to := choose()
		if to == "" {
			continue
		}
		// Its status is seconds old, and this node may lead more groups just because that one has failed.
		if _, answers := lb.others.FreshReplica(ctx, r.id, to); !answers || choose() != to || live.KeepsLeading() {
			break
		}
		return live, to
	}
	return nil, ""
}

package framework

import (
	"context"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/plan"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// This file has the settings of a cluster that spans sites. The improver makes the moves that follow from them
// (node_improve.go), and node_sites_takeover.go has what happens when a site is lost.

var _ service.Sites = (*Node)(nil)

// SetStandby implements service.Sites.
func (n *Node) SetStandby(ctx context.Context, zones []string, keepTied bool) error {
	c := catalogue.Command{Op: catalogue.OpStandby, Zones: zones, Nodes: n.gossip.Roster(n.views.Get()).Candidates()}
	if keepTied {
		c.Tie = catalogue.Tied
	}
	return n.changeSetting(ctx, "a standby", level.Sites, c)
}

// SetLeaderZones implements service.Sites.
func (n *Node) SetLeaderZones(ctx context.Context, zones []string) error {
	return n.changeSetting(ctx, "a default place for leaders", level.Sites, catalogue.Command{Op: catalogue.OpLeaderZones, Zones: zones})
}

// mayLead implements GroupConfig.MayLead.
func (r *hosted) mayLead(node engine.NodeID) bool {
	v, onProbation := r.views.Get(), node != r.cfg.ID && r.probation.Left(node) > 0
	if g := v.ByID[r.id]; g != nil {
		return plan.MayHandOver(v.State, g, r.cfg.ID, node, onProbation)
	}
	return !onProbation
}

// leaderRank implements GroupConfig.LeaderRank. A node on probation comes after all that are no last resort.
func (r *hosted) leaderRank(node engine.NodeID) int {
	const last = 1 << 16
	v := r.views.Get()
	g := v.ByID[r.id]
	switch {
	case g == nil:
		return 0
	case v.State.IsLastResort(g, node):
		return 2*last + v.State.LeaderRank(g, node)
	case r.probation.Left(node) > 0:
		return last + v.State.LeaderRank(g, node)
	}
	return v.State.LeaderRank(g, node)
}

// isOut reports whether this node knows that a take-over has left it behind. Each request asks that.
func (e *nodeEnv) isOut() bool {
	s := e.views.Get().State
	return len(s.Out) > 0 && s.SiteOf(e.cfg.ID) == catalogue.Out
}

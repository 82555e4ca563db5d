package framework

import (
	"context"
	"slices"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

var _ service.LimitSetter = (*Node)(nil)

// hinderRestart are the problems with which replicas may fail to save their state.
var hinderRestart = []string{"snapshots-fail", "no-room", "disk-full", "stands-aside"}

// SetLimits implements service.LimitSetter, in the way of SetQuota.
func (n *Node) SetLimits(ctx context.Context, group string, change service.Limits) error {
	ctx, cancel := withDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	n.catalogue.renew(ctx)
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return err
	}
	if err := n.views.Get().NeedsLevel("a change of limits", level.LimitChanges); err != nil {
		return err
	}
	if change.ResultBytes > t.info.Limits.ResultBytes {
		for _, p := range n.survey.statusOf(ctx, t.info).Health.Problems {
			if slices.Contains(hinderRestart, p.Name) {
				return engine.ErrConflict.Because("a higher limit for results restarts the state machine with its state, and group %q has the problem %s: "+
					"fix that first, see 'diarchy group status %s'; nothing was changed", group, p.Name, group)
			}
		}
	}
	return n.changeThroughLog(ctx, group, "the change", catalogue.Command{Op: catalogue.OpGroupLimits, ID: t.info.ID, Limits: change},
		func(g *catalogue.Group, u service.Usage) bool { return u.LimitsAt >= g.LimitsAt })
}

// haveSameFixedLimits reports whether two groups differ only in limits that can change.
func haveSameFixedLimits(a, b service.Limits) bool { return a.With(b) == b.With(a).With(b) }

// reconcileLimits is like reconcileQuota.
func (rc *reconciler) reconcileLimits(ctx context.Context, r *hosted, g *catalogue.Group) {
	live := r.live.Load()
	if live == nil {
		return
	}
	live.WantLimits(g.Limits, g.LimitsAt)
	if limits, at := live.Limits(); at > g.LimitsAt && leads(live) {
		cmd := catalogue.Command{Op: catalogue.OpGroupLimits, ID: g.ID, Limits: limits, LimitsAt: at}
		if _, err := rc.catalogue.propose(ctx, cmd, nil); err != nil {
			rc.log.Debug("the catalogue could not be told of limits yet", "group", g.Name, "err", err)
		}
	}
}

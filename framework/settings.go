package framework

import (
	"context"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

// SetQuota implements Service. It changes the catalogue, and waits until the group's leader has
// carried the change into the group's log.
func (n *Node) SetQuota(ctx context.Context, group string, bytes int64) error {
	ctx, cancel := router.WithDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	n.catalogue.Renew(ctx)
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return err
	}
	if err := n.views.Get().NeedsLevel("a quota", level.Quotas); err != nil {
		return err
	}
	if bytes > 0 && !t.Info.System {
		if s := n.survey.GroupStatus(ctx, t.Info); health.Uncounted(&s) != nil {
			return engine.ErrUnsupported.Because("the machine of group %q, %s, does not count its size, so it cannot have a quota; nothing was changed: upgrade the group to a version that does",
				group, t.Info.Machine)
		}
	}
	return n.changeThroughLog(ctx, group, "the new quota", catalogue.Command{Op: catalogue.OpQuota, ID: t.Info.ID, Quota: bytes},
		func(g *catalogue.Group, u service.Usage) bool { return u.QuotaAt >= g.QuotaAt })
}

// changeThroughLog changes a setting in the catalogue, and waits until the group's leader has it from its log.
func (n *Node) changeThroughLog(ctx context.Context, group, what string, c catalogue.Command, has func(*catalogue.Group, service.Usage) bool) error {
	known, err := n.catalogue.Change(ctx, c)
	if err != nil {
		return n.router.ClientError(err)
	}
	for known && ctx.Err() == nil && n.ctx.Err() == nil {
		g := n.views.Get().ByID[c.ID]
		if g == nil {
			return engine.ErrNoSuchGroup.Because("group %q was destroyed", group)
		}
		// A follower's word is not enough for what the leader checks before the log.
		status := n.survey.GroupStatus(ctx, &g.GroupInfo)
		if slices.ContainsFunc(status.Replicas, func(r service.ReplicaStatus) bool { return r.Node == status.Leader && has(g, r.Usage) }) {
			return nil
		}
		notify.Sleep(ctx, n.cfg.Tick/8)
	}
	return engine.ErrMaybe.Because("%s is stored, and takes effect as soon as group %q executes commands: see 'diarchy group status %s'", what, group, group)
}

// hinderRestart are the problems with which replicas may fail to save their state.
var hinderRestart = []string{"snapshots-fail", "no-room", "disk-full", "stands-aside"}

// SetLimits implements Service, in the way of SetQuota.
func (n *Node) SetLimits(ctx context.Context, group string, change service.Limits) error {
	ctx, cancel := router.WithDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	n.catalogue.Renew(ctx)
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return err
	}
	if err := n.views.Get().NeedsLevel("a change of limits", level.LimitChanges); err != nil {
		return err
	}
	if change.ResultBytes > t.Info.Limits.ResultBytes {
		for _, p := range n.survey.GroupStatus(ctx, t.Info).Health.Problems {
			if slices.Contains(hinderRestart, p.Name) {
				return engine.ErrConflict.Because("a higher limit for results restarts the state machine with its state, and group %q has the problem %s: "+
					"fix that first, see 'diarchy group status %s'; nothing was changed", group, p.Name, group)
			}
		}
	}
	return n.changeThroughLog(ctx, group, "the change", catalogue.Command{Op: catalogue.OpGroupLimits, ID: t.Info.ID, Limits: change},
		func(g *catalogue.Group, u service.Usage) bool { return u.LimitsAt >= g.LimitsAt })
}

// haveSameFixedLimits reports whether two groups differ only in limits that can change.
func haveSameFixedLimits(a, b service.Limits) bool { return a.With(b) == b.With(a).With(b) }

// skipping names the feature of level.Skips in errors.
const skipping = "skipping commands that crash the machine"

// SetOnCrash implements Service. It changes the catalogue, and waits until the group's
// replicas have seen the change.
func (n *Node) SetOnCrash(ctx context.Context, group string, do service.OnCrash) error {
	if err := do.Validate(); err != nil {
		return err
	}
	ctx, cancel := router.WithDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	n.catalogue.Renew(ctx)
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return err
	}
	if err := n.views.Get().NeedsLevel(skipping, level.Skips); err != nil {
		if do == service.Halt {
			return nil // below that level, every group does
		}
		return err
	}
	if _, err := n.catalogue.Change(ctx, catalogue.Command{Op: catalogue.OpOnCrash, ID: t.Info.ID, OnCrash: do}); err != nil {
		return n.router.ClientError(err)
	}
	unaware := func(r service.ReplicaStatus) bool {
		return r.Reachable && r.Role != engine.RoleStopped.String() && r.SkipsCrashes != (do == service.Skip)
	}
	for ctx.Err() == nil && n.ctx.Err() == nil {
		if s := n.survey.GroupStatus(ctx, t.Info); !slices.ContainsFunc(s.Replicas, unaware) && ctx.Err() == nil {
			return nil
		}
		notify.Sleep(ctx, n.cfg.Tick/8)
	}
	return engine.ErrMaybe.Because("the setting is stored, but not every replica of group %q has heard of it yet: see 'diarchy group status %s'", group, group)
}

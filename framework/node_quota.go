package framework

import (
	"context"
	"slices"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
)

var _ service.Quotas = (*Node)(nil)

// SetQuota implements service.Quotas. It changes the catalogue, and waits until the group's leader has
// carried the change into the group's log.
func (n *Node) SetQuota(ctx context.Context, group string, bytes int64) error {
	ctx, cancel := withDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	n.catalogue.renew(ctx)
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return err
	}
	if err := n.views.Get().NeedsLevel("a quota", level.Quotas); err != nil {
		return err
	}
	if bytes > 0 && !t.info.System {
		if s := n.survey.statusOf(ctx, t.info); health.Uncounted(&s) != nil {
			return engine.ErrUnsupported.Because("the machine of group %q, %s, does not count its size, so it cannot have a quota; nothing was changed: upgrade the group to a version that does",
				group, t.info.Machine)
		}
	}
	return n.changeThroughLog(ctx, group, "the new quota", catalogue.Command{Op: catalogue.OpQuota, ID: t.info.ID, Quota: bytes},
		func(g *catalogue.Group, u service.Usage) bool { return u.QuotaAt >= g.QuotaAt })
}

// changeThroughLog changes a setting in the catalogue, and waits until the group's leader has it from its log.
func (n *Node) changeThroughLog(ctx context.Context, group, what string, c catalogue.Command, has func(*catalogue.Group, service.Usage) bool) error {
	known, err := n.catalogue.change(ctx, c)
	if err != nil {
		return n.router.clientError(err)
	}
	for known && ctx.Err() == nil && n.ctx.Err() == nil {
		g := n.views.Get().ByID[c.ID]
		if g == nil {
			return engine.ErrNoSuchGroup.Because("group %q was destroyed", group)
		}
		// A follower's word is not enough for what the leader checks before the log.
		status := n.survey.statusOf(ctx, &g.GroupInfo)
		if slices.ContainsFunc(status.Replicas, func(r service.ReplicaStatus) bool { return r.Node == status.Leader && has(g, r.Usage) }) {
			return nil
		}
		notify.Sleep(ctx, n.cfg.Tick/8)
	}
	return engine.ErrMaybe.Because("%s is stored, and takes effect as soon as group %q executes commands: see 'diarchy group status %s'", what, group, group)
}

// reconcileQuota tells a replica which quota the catalogue has for its group. If the catalogue has lost
// the latest change, the group's leader tells the catalogue.
func (rc *reconciler) reconcileQuota(ctx context.Context, r *hosted, g *catalogue.Group) {
	live := r.live.Load()
	if live == nil {
		return
	}
	live.WantQuota(g.Quota, g.QuotaAt)
	if u := live.Usage(); u.QuotaAt > g.QuotaAt && leads(live) {
		cmd := catalogue.Command{Op: catalogue.OpQuota, ID: g.ID, Quota: u.Quota, QuotaAt: u.QuotaAt}
		if _, err := rc.catalogue.propose(ctx, cmd, nil); err != nil {
			rc.log.Debug("the catalogue could not be told of a quota yet", "group", g.Name, "err", err)
		}
	}
}

package framework

import (
	"context"
	"slices"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
)

var _ service.CrashPolicies = (*Node)(nil)

// skipping names the feature of level.Skips in errors.
const skipping = "skipping commands that crash the machine"

// SetOnCrash implements service.CrashPolicies. It changes the catalogue, and waits until the group's
// replicas have seen the change.
func (n *Node) SetOnCrash(ctx context.Context, group string, do service.OnCrash) error {
	if err := do.Validate(); err != nil {
		return err
	}
	ctx, cancel := withDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	n.catalogue.renew(ctx)
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return err
	}
	if err := n.views.Get().NeedsLevel(skipping, level.Skips); err != nil {
		if do == service.Halt {
			return nil // below that level, every group does
		}
		return err
	}
	if _, err := n.catalogue.change(ctx, catalogue.Command{Op: catalogue.OpOnCrash, ID: t.info.ID, OnCrash: do}); err != nil {
		return n.router.clientError(err)
	}
	unaware := func(r service.ReplicaStatus) bool {
		return r.Reachable && r.Role != engine.RoleStopped.String() && r.SkipsCrashes != (do == service.Skip)
	}
	for ctx.Err() == nil && n.ctx.Err() == nil {
		if s := n.survey.statusOf(ctx, t.info); !slices.ContainsFunc(s.Replicas, unaware) && ctx.Err() == nil {
			return nil
		}
		notify.Sleep(ctx, n.cfg.Tick/8)
	}
	return engine.ErrMaybe.Because("the setting is stored, but not every replica of group %q has heard of it yet: see 'diarchy group status %s'", group, group)
}

package agent

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// openGroups starts to create the configured groups. It does not wait for them.
func (a *Agent) openGroups(context.Context) error {
	stop := notify.Go(context.Background(), a.ensureGroups)
	a.onClose(func(context.Context) error { stop(); return nil })
	return nil
}

// The method "missing" lists the reasons why /readyz reports that the node is not ready yet.
func (a *Agent) missing() []string {
	if missing := a.node.Member.Missing(); missing != nil {
		return missing
	}
	return a.missingGroups()
}

func (a *Agent) missingGroups() []string {
	out := []string{}
	a.pendingGroups.Range(func(name, why any) bool {
		out = append(out, fmt.Sprintf("group %s: %s", name, why))
		return true
	})
	slices.Sort(out)
	return out
}

// ensureGroups waits for the cluster, then creates the configured groups that do not exist.
// If a group exists with other settings, the node stops.
func (a *Agent) ensureGroups(ctx context.Context) {
	select {
	case <-a.node.Member.Formed():
	case <-ctx.Done():
		return
	}
	for _, g := range a.c.Groups {
		if err := a.ensureGroup(ctx, groupSpecOf(g)); catalogue.IsNameRefused(err) { // the other groups need this node
			a.log.Warn("a group of the configuration stays destroyed", "group", g.Name, "err", err)
			a.refusedGroups.Store(new(append(a.refused(), g.Name)))
		} else if err != nil {
			if ctx.Err() == nil {
				a.end(fmt.Errorf("group %q of the configuration: %w", g.Name, err))
			}
			return
		}
		a.pendingGroups.Delete(g.Name)
	}
}

// refused returns a copy of refusedGroups.
func (a *Agent) refused() []string {
	if names := a.refusedGroups.Load(); names != nil {
		return slices.Clone(*names)
	}
	return nil
}

// ensureGroup retries until the group exists or its creation fails for good.
func (a *Agent) ensureGroup(ctx context.Context, spec service.GroupSpec) error {
	for {
		try, cancel := context.WithTimeout(ctx, ensureTry)
		_, err := a.node.Member.Node().Ensure(try, spec)
		late := try.Err() != nil
		cancel()
		if err == nil || ctx.Err() != nil || !late {
			return err
		}
		a.pendingGroups.Store(spec.Name, err.Error())
	}
}

// ensureTry is the time limit of one attempt to create a group. It is short, because
// /readyz shows an error only after the attempt has ended.
const ensureTry = 2 * time.Second

func groupSpecOf(g config.Group) service.GroupSpec {
	return service.GroupSpec{
		Name: g.Name, Engine: g.Engine, Machine: g.Machine, Replicas: g.Replicas, Durability: g.Durability, Options: g.Options, Quota: g.Quota,
		OnCrash: service.OnCrash(g.OnCrash), InheritAccess: g.InheritAccess,
		Limits: service.Limits{
			CommandBytes: g.Limits.CommandBytes, ResultBytes: g.Limits.ResultBytes, Sessions: g.Limits.Sessions,
			SessionWindow: g.Limits.SessionWindow, SessionResultBytes: g.Limits.SessionResultBytes,
			CompareSeconds: g.Limits.CompareSeconds, Keys: g.Limits.Keys, KeySeconds: g.Limits.KeySeconds,
			BacklogBytes: g.Limits.BacklogBytes,
		},
	}
}

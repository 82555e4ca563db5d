package builds

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/framework/internal/resources"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// A logCut is the position after which a group's logs must begin, so that none needs a superseded program.
type logCut struct {
	group engine.UUID
	past  engine.Position
}

// logCutsOf returns the cuts of the groups that approach a limit on programs. Other groups keep their logs for tails and exports.
func logCutsOf(v *view.View) map[*catalogue.Group]logCut {
	cuts := map[*catalogue.Group]logCut{}
	for _, p := range v.State.Superseded() {
		if g := v.ByName[p.Group]; g != nil && v.Crowded[p.Group] && p.Until > cuts[g].past {
			if catalogue.RestrictionsOf(v.State, g.Engine).UntrimmedLog {
				continue
			}
			cuts[g] = logCut{g.ID, p.Until}
		}
	}
	return cuts
}

// ShortenLogs takes the snapshots that a quiet group would never take, one at a time. It deletes no build: DiscardOld
// decides that. An engine may keep its log all the same, so attempts at one cut have exponential backoff.
func (rg *Registry) ShortenLogs(ctx context.Context) {
	var backoff plan.Backoff[logCut]
	every := rg.cfg.Grace / 30
	for notify.Sleep(ctx, every) {
		for g, cut := range logCutsOf(rg.cfg.Views.Get()) {
			live := rg.cfg.Replicas.Live(g.ID)
			if live == nil || backoff.Waits(cut, time.Now()) || !rg.cutWouldHelp(ctx, g, cut) {
				continue
			}
			backoff.Impose(cut, every, time.Now())
			resources.AwaitDisk(ctx, func() {
				limited, cancel := context.WithTimeout(ctx, rg.cfg.Grace)
				defer cancel()
				if err := live.ShortenLog(limited, cut.past); err != nil && ctx.Err() == nil {
					rg.cfg.Log.Warn("the log still needs old builds, and could not be shortened", "group", g.Name, "err", err)
				}
			})
		}
	}
}

// cutWouldHelp reports whether some log reaches back too far, and all replicas are healthy. One that is away keeps every
// build anyway, and one that fails would only let the backoff grow.
func (rg *Registry) cutWouldHelp(ctx context.Context, g *catalogue.Group, cut logCut) (helps bool) {
	for _, r := range rg.cfg.Survey.GroupStatus(ctx, &g.GroupInfo).Replicas {
		if !r.Condition.Works() || r.Machine.SnapshotFailure != nil {
			return false
		}
		helps = helps || r.First <= cut.past || r.Snapshot < cut.past
	}
	return helps
}

package placer

import (
	"context"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

// startExpiry lets one overdue node without replicas expire. It does not hold up the round, because it asks dead nodes.
func (p *Placer) startExpiry(ctx context.Context, v *view.View, overdue []engine.NodeID) {
	mayExpire := func(id engine.NodeID) bool { _, allowed := v.State.Expiry(id); return allowed }
	if !slices.ContainsFunc(overdue, mayExpire) || !p.expiring.CompareAndSwap(false, true) {
		return
	}
	p.jobs.Go(func() {
		defer p.expiring.Store(false)
		ctx, cancel := context.WithTimeout(ctx, workFor)
		defer cancel()
		if !p.expireOne(ctx, v, overdue) {
			notify.Sleep(ctx, restTicks*p.cfg.Tick)
		}
	})
}

func (p *Placer) expireOne(ctx context.Context, v *view.View, overdue []engine.NodeID) bool {
	system := v.ByName[service.SystemGroup]
	c, found := chooseExpiry(v.State, system, overdue, p.cfg.Ask(ctx, v.State, []*catalogue.Group{system}))
	if !found || ctx.Err() != nil {
		return false
	}
	if _, err := p.cfg.Change(ctx, c); err != nil {
		p.cfg.Log.Warn("a dead node has not been forgotten yet", "gone", v.NodeName(c.Target), "err", err)
		return false
	}
	p.cfg.Log.Info("a dead node without replicas is forgotten", "gone", v.NodeName(c.Target))
	return true
}

// chooseExpiry adds to the catalogue's own rules those that need the nodes' answers.
func chooseExpiry(s *catalogue.State, system *catalogue.Group, overdue []engine.NodeID, answers health.Survey) (catalogue.Command, bool) {
	for _, id := range overdue {
		switch c, allowed := s.Expiry(id); {
		case !allowed:
		case answers[id].Reached: // only gossip misses it, and it would register again at once
		case s.SiteOf(id) == catalogue.Standby && !standbyIsCurrent(s, system, answers.On(system.ID)):
		default:
			return c, true
		}
	}
	return catalogue.Command{}, false
}

// standbyIsCurrent reports whether all the standby's replicas of the system group have this catalogue. A take-over needs a
// majority of the standby's nodes, as their catalogue lists them. Majorities of two lists overlap if these differ by one node.
func standbyIsCurrent(s *catalogue.State, system *catalogue.Group, reports health.Reports) bool {
	learners := s.On(catalogue.Standby, system.Placed)
	return len(learners) > 0 && !slices.ContainsFunc(learners, func(id engine.NodeID) bool {
		r := reports[id]
		return r.Incarnation != system.Incarnation || r.Status.Err != "" || r.Status.Number < s.Number
	})
}

// expiredIDs returns the nodes that have expired.
func expiredIDs(s *catalogue.State) (ids []engine.NodeID) {
	for _, n := range s.Expired {
		ids = append(ids, n.ID)
	}
	return ids
}

// expiredNamed returns the node of that name or id that has expired last, or "".
func expiredNamed(s *catalogue.State, name string) engine.NodeID {
	for _, n := range slices.Backward(s.Expired) {
		if n.Name == name || string(n.ID) == name {
			return n.ID
		}
	}
	return ""
}

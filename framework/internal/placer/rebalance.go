package placer

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/health"
)

// Rebalance makes the next planned moves, including those that even out the nodes. If there are none, it first waits for those of
// others, and briefly for groups that are held: just after a move, a new leader has yet to hear from all voters.
func (p *Placer) Rebalance(ctx context.Context, dryRun bool) (rep service.RebalanceReport, err error) {
	var seen uint64
	for patience := restTicks; ; notify.Sleep(ctx, p.cfg.Tick) {
		known, round := p.cfg.Renew(ctx), p.pursue
		if err := p.cfg.Views.Get().NeedsLevel("rebalancing", level.Rebalancing); err != nil {
			return rep, err
		}
		if dryRun || !known {
			round = p.preview
		}
		t, err := round(ctx, goals{rebalance: true})
		if errors.Is(err, engine.ErrDeadline) {
			return rep, engine.ErrDeadline.Because("no move could begin in time: 'diarchy status' shows those that are under way")
		} else if err != nil {
			return rep, err
		}
		skipped, passing, busy := t.skipped()
		rep = service.RebalanceReport{Skipped: skipped, AutoMoves: t.state.AutoMoves}
		switch {
		case dryRun:
			for _, proposal := range t.planned {
				rep.Moves = append(rep.Moves, t.describe(proposal))
			}
			rep.Done = true
			return rep, nil
		case !known && patience == 0:
			return rep, engine.ErrNoQuorum.Because("no replica can move while the group system has no leader: see 'diarchy status'")
		case len(t.own) > 0:
			if rep.Moves, err = t.made(); err != nil || len(rep.Moves) > 0 {
				rep.Left = len(t.planned) - len(rep.Moves)
				return rep, err
			}
		case known && (busy || len(t.planned) > 0):
			if seen = cmp.Or(seen, t.state.Number); seen != t.state.Number { // others make progress, so the caller's time begins anew
				rep.Left = len(t.planned)
				return rep, nil
			}
		case !known, passing && patience > 0:
			patience--
		default:
			rep.Done = true
			return rep, nil
		}
	}
}

// skipped lists the groups that are held, and then those that no node takes. It reports whether a hold may pass, and whether
// a group has a planned move that can go on.
func (t *turn) skipped() (skipped []service.SkippedGroup, passing, busy bool) {
	var refused []service.SkippedGroup
	for _, g := range t.groups {
		if why, passes := g.Held(); why != "" {
			skipped, passing = append(skipped, service.SkippedGroup{Group: g.Name, Why: why}), passing || passes
		}
		if why := t.refused[g.ID]; why != "" {
			refused = append(refused, service.SkippedGroup{Group: g.Name, Why: why})
		}
		busy = busy || g.Move != nil && g.Move.Planned && health.HasLeader(g.Status)
	}
	return append(skipped, refused...), passing, busy
}

// made returns the caller's moves that were made. An error is that of one move, and says nothing of the others. It is
// no error if another change came first.
func (t *turn) made() (made []service.PlannedMove, err error) {
	for i, o := range t.outcomes {
		switch m := t.describe(t.own[i].Proposal); {
		case o.Err == nil:
			made = append(made, m)
		case errors.Is(o.Err, engine.ErrChangeInProgress), errors.Is(o.Err, engine.ErrNoSuchGroup):
		case err == nil:
			failure := *engine.AsError(o.Err)
			failure.Message = fmt.Sprintf("the move of group %q to %s: %s; repeat the command, "+
				"or leave the group out with 'diarchy group tie %[1]s'", m.Group, m.To[0], o.Err)
			err = &failure
		}
	}
	return made, err
}

func (f *facts) describe(proposal plan.Proposal) service.PlannedMove {
	m := service.PlannedMove{Group: proposal.Group.Name, From: f.state.NameOf(proposal.Move.From), Purpose: proposal.Purpose}
	for _, id := range proposal.Move.Targets() {
		m.To = append(m.To, f.state.NameOf(id))
	}
	if proposal.Copies {
		m.Bytes = f.bytes[proposal.Group.ID]
	}
	return m
}

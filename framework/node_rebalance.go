package framework

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/plan"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
)

// This file has the moves of plan.Improve and plan.Rebalance on an operator's command. node_improve.go makes
// the former by itself.

var _ service.Rebalancer = (*Node)(nil)

// Rebalance implements service.Rebalancer.
func (n *Node) Rebalance(ctx context.Context, dryRun bool) (service.RebalanceReport, error) {
	ctx, cancel := withDefaultTimeout(ctx, replaceTimeout)
	defer cancel()
	rep, err := n.planner.rebalance(ctx, dryRun)
	return rep, n.router.clientError(err)
}

// SetAutoMoves implements service.Rebalancer.
func (n *Node) SetAutoMoves(ctx context.Context, on bool) error {
	return n.changeSetting(ctx, "automatic moves", level.Rebalancing, catalogue.Command{Op: catalogue.OpAutoMoves, Cancel: !on})
}

// SetTied implements service.Rebalancer.
func (n *Node) SetTied(ctx context.Context, group string, tied bool) error {
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return err
	}
	c := catalogue.Command{Op: catalogue.OpTie, ID: t.info.ID, Tie: catalogue.Untied}
	if tied {
		c.Tie = catalogue.Tied
	}
	return n.changeSetting(ctx, "tying a group to its nodes", level.Rebalancing, c)
}

// changeSetting executes a command of the catalogue that needs a feature level.
func (n *Node) changeSetting(ctx context.Context, what string, least int, c catalogue.Command) error {
	ctx, cancel := withDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	n.catalogue.renew(ctx)
	if err := n.views.Get().NeedsLevel(what, least); err != nil {
		return err
	}
	_, err := n.catalogue.change(ctx, c)
	return n.router.clientError(err)
}

// beginProposed records a proposed move in the catalogue.
func (pl *planner) beginProposed(ctx context.Context, p plan.Proposal) (*job, error) {
	t, err := pl.mover.router.target(p.Group.ID, p.Group.Name)
	if err != nil {
		return nil, err
	}
	return pl.mover.begin(ctx, t, p.Group, p.Move, false)
}

// rebalance makes the next moves. If there are none, it first waits for the planned moves of others, and briefly for
// groups that are held: just after a move, a new leader has yet to hear from all voters.
func (pl *planner) rebalance(ctx context.Context, dryRun bool) (rep service.RebalanceReport, err error) {
	var seen uint64
	for patience := restTicks; ; notify.Sleep(ctx, pl.cfg.Tick) {
		known := pl.catalogue.renew(ctx)
		v := pl.views.Get()
		if err := v.NeedsLevel("rebalancing", level.Rebalancing); err != nil {
			return rep, err
		}
		p := pl.prospect(ctx, v, v.State.AllGroups())
		if ctx.Err() != nil { // then no node has answered
			return rep, engine.ErrDeadline.Because("no move could begin in time: 'diarchy status' shows those that are under way")
		}
		slices.SortStableFunc(p.groups, func(a, b plan.Group) int { return cmp.Compare(p.bytes[a.ID], p.bytes[b.ID]) })
		proposals := plan.Rebalance(v.State, p.groups, pl.failed.among(v.State, p.takers))
		skipped, passing, busy := skippedOf(p.groups)
		rep = service.RebalanceReport{Skipped: append(skipped, p.refused(proposals)...), AutoMoves: v.State.AutoMoves}
		switch now := p.mayBegin(proposals); {
		case dryRun:
			for _, proposal := range proposals {
				rep.Moves = append(rep.Moves, p.describe(proposal))
			}
			rep.Done = true
			return rep, nil
		case !known && patience == 0:
			return rep, engine.ErrNoQuorum.Because("no replica can move while the group system has no leader: see 'diarchy status'")
		case known && len(now) > 0:
			if rep.Moves, err = pl.carryOut(ctx, p, now); err != nil || len(rep.Moves) > 0 {
				rep.Left = len(proposals) - len(rep.Moves)
				return rep, err
			}
		case known && (busy || len(proposals) > 0):
			if seen = cmp.Or(seen, v.State.Number); seen != v.State.Number { // others make progress, so the caller's time begins anew
				rep.Left = len(proposals)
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

// skippedOf lists the groups that are held. It reports whether that may pass for any of them, and whether one
// has a planned move that can go on.
func skippedOf(groups []plan.Group) (skipped []service.SkippedGroup, passing, busy bool) {
	whys := map[string]string{}
	for _, g := range groups {
		if why, passes := g.Held(); why != "" {
			whys[g.Name], passing = why, passing || passes
		}
		busy = busy || g.Move != nil && g.Move.Planned && health.HasLeader(g.Status)
	}
	for _, name := range slices.Sorted(maps.Keys(whys)) {
		skipped = append(skipped, service.SkippedGroup{Group: name, Why: whys[name]})
	}
	return skipped, passing, busy
}

// carryOut makes moves side by side, and returns those that were made. An error is that of one move, and says
// nothing of the others. It is no error if another change came first.
func (pl *planner) carryOut(ctx context.Context, p *prospect, proposals []plan.Proposal) (made []service.PlannedMove, err error) {
	errs := make([]error, len(proposals))
	var running sync.WaitGroup
	for i, proposal := range proposals {
		running.Go(func() {
			var j *job
			if j, errs[i] = pl.beginProposed(ctx, proposal); errs[i] == nil {
				if errs[i] = j.run(ctx); j.givenUp != nil || j.Back {
					pl.failed.note(try{proposal.Group.ID, j.To})
				}
			}
		})
	}
	running.Wait()
	for i, proposal := range proposals {
		switch m := p.describe(proposal); {
		case errs[i] == nil:
			made = append(made, m)
		case errors.Is(errs[i], engine.ErrChangeInProgress), errors.Is(errs[i], engine.ErrNoSuchGroup):
		case err == nil:
			failure := *engine.AsError(errs[i])
			failure.Message = fmt.Sprintf("the move of group %q to %s: %s; repeat the command, "+
				"or leave the group out with 'diarchy group tie %[1]s'", m.Group, m.To[0], errs[i])
			err = &failure
		}
	}
	return made, err
}

package framework

import (
	"context"
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/internal/others"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/plan"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
)

// drain moves one replica off a node, or dismisses the node if it has none.
func (pl *planner) drain(ctx context.Context, r service.DrainRequest) (rep service.DrainReport, err error) {
	v := pl.views.Get()
	if err := v.NeedsLevel("draining", level.Drain); err != nil {
		return rep, err
	}
	id, known := v.NodeNamed(r.Node)
	switch {
	case !known && (v.State.HasDeparted(engine.NodeID(r.Node)) || pl.gossip.Roster(v).HasLeft(r.Node)):
		return service.DrainReport{Done: true}, nil // an earlier call has drained the node
	case !known:
		return rep, engine.ErrNoSuchNode.Because("no such node: %q; see 'diarchy members'", r.Node)
	case r.Cancel:
		return rep, pl.markDraining(ctx, id, false)
	}
	rep, err = pl.drainOne(ctx, id, r.Shrink)
	if errors.Is(err, engine.ErrConflict) || errors.Is(err, engine.ErrWouldLoseQuorum) || errors.Is(err, engine.ErrTooLarge) {
		if undone := pl.markDraining(ctx, id, v.Nodes[id].Draining); undone != nil {
			return rep, engine.ErrMaybe.Because("%s; the node still counts as being drained: %s", err, undone)
		}
	}
	// The catalogue forgets a node that has lost its name together with its last replica.
	rep.Done = err == nil && (rep.Done || pl.views.Get().Nodes[id] == nil)
	return rep, err
}

func (pl *planner) markDraining(ctx context.Context, id engine.NodeID, draining bool) error {
	if n := pl.views.Get().Nodes[id]; n == nil || n.Draining == draining {
		return nil
	}
	_, err := pl.catalogue.change(ctx, catalogue.Command{Op: catalogue.OpDrain, Target: id, Cancel: !draining})
	return err
}

// drainOne waits until one of a node's replicas can move. It marks the node only when it knows that
// all of them have a place to go.
func (pl *planner) drainOne(ctx context.Context, id engine.NodeID, shrink bool) (rep service.DrainReport, err error) {
	var waits error = engine.ErrDeadline
	for began := time.Now(); ; {
		v := pl.views.Get()
		groups, candidates := pl.examine(ctx, v, v.State.GroupsOn(id))
		if ctx.Err() != nil { // then no node has answered, and every group seems to have no leader
			return rep, engine.ErrDeadline.Because("no replica could begin to move: %v", waits)
		}
		evacuate := func(g plan.Group) (*catalogue.Move, error) { return g.Evacuate(id, candidates(g, ""), shrink) }
		var next plan.Group
		next, waits = plan.NextToDrain(groups, evacuate)
		switch n := v.Nodes[id]; {
		case waits != nil && !plan.CanWait(waits):
			return rep, waits
		case n != nil && !n.Draining:
			if err := pl.markDraining(ctx, id, true); err != nil {
				return rep, err
			}
			waits = engine.ErrMaybe.Because("the time ran out when the node had been marked: repeat the command")
			continue // until now, the node could get more replicas
		case len(groups) == 0:
			return service.DrainReport{Done: true}, pl.dismiss(ctx, id)
		case waits == nil:
			var m *catalogue.Move
			if m, waits = pl.moveOnce(ctx, next, evacuate); m != nil {
				return service.DrainReport{Group: next.Name, To: v.NodeName(m.To), Left: len(groups) - 1}, waits
			}
			if waits != nil && !plan.CanWait(waits) {
				return rep, waits
			}
		case !health.HasLeader(next.Status) && time.Since(began) > returnTimeout:
			return rep, engine.ErrNoQuorum.Because("%s, so its replica cannot move: bring its quorum back, or recover or destroy it, and repeat the command", waits)
		}
		notify.Sleep(ctx, pl.cfg.Tick/4)
		pl.catalogue.renew(ctx)
	}
}

// dismiss makes a node without replicas leave the cluster and stop. If the node is dead,
// only its record is removed.
func (pl *planner) dismiss(ctx context.Context, id engine.NodeID) error {
	if id == pl.cfg.ID {
		return pl.registration.depart(ctx)
	}
	call, cancel := context.WithTimeout(ctx, 2*pl.cfg.CallTimeout)
	defer cancel()
	if _, err := others.Call(call, pl.others, id, (*peer.Peer).Depart, &peerpb.Empty{}); !peer.IsUnreachable(err) {
		return err // a node that departs removes its own record
	}
	return pl.catalogue.forget(ctx, id)
}

package framework

import (
	"context"
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/plan"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// drain moves one replica off a node, or dismisses the node if it has none.
func (pl *planner) drain(ctx context.Context, r service.DrainRequest) (rep service.DrainReport, err error) {
	v := pl.views.get()
	if err := v.needsLevel("draining", level.Drain); err != nil {
		return rep, err
	}
	id, known := v.nodeNamed(r.Node)
	switch {
	case !known && (v.state.HasDeparted(engine.NodeID(r.Node)) || pl.gossip.roster(v).hasLeft(r.Node)):
		return service.DrainReport{Done: true}, nil // an earlier call has drained the node
	case !known:
		return rep, engine.ErrNoSuchNode.Because("no such node: %q; see 'diarchy members'", r.Node)
	case r.Cancel:
		return rep, pl.markDraining(ctx, id, false)
	}
	rep, err = pl.drainOne(ctx, id, r.Shrink)
	if errors.Is(err, engine.ErrConflict) || errors.Is(err, engine.ErrWouldLoseQuorum) || errors.Is(err, engine.ErrTooLarge) {
		if undone := pl.markDraining(ctx, id, v.nodes[id].Draining); undone != nil {
			return rep, engine.ErrMaybe.Because("%s; the node still counts as being drained: %s", err, undone)
		}
	}
	// The catalogue forgets a node that has lost its name together with its last replica.
	rep.Done = err == nil && (rep.Done || pl.views.get().nodes[id] == nil)
	return rep, err
}

func (pl *planner) markDraining(ctx context.Context, id engine.NodeID, draining bool) error {
	if n := pl.views.get().nodes[id]; n == nil || n.Draining == draining {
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
		v := pl.views.get()
		groups, candidates := pl.examine(ctx, v, v.state.GroupsOn(id))
		if ctx.Err() != nil { // then no node has answered, and every group seems to have no leader
			return rep, engine.ErrDeadline.Because("no replica could begin to move: %v", waits)
		}
		evacuate := func(g plan.Group) (*catalogue.Move, error) { return g.Evacuate(id, candidates(g, ""), shrink) }
		var next plan.Group
		next, waits = plan.NextToDrain(groups, evacuate)
		switch n := v.nodes[id]; {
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
				return service.DrainReport{Group: next.Name, To: v.nodeName(m.To), Left: len(groups) - 1}, waits
			}
			if waits != nil && !plan.CanWait(waits) {
				return rep, waits
			}
		case !health.HasLeader(next.Status) && time.Since(began) > returnTimeout:
			return rep, engine.ErrNoQuorum.Because("%s, so its replica cannot move: bring its quorum back, or recover or destroy it, and repeat the command", waits)
		}
		sleep(ctx, pl.cfg.Tick/4)
		pl.catalogue.renew(ctx)
	}
}

// dismiss makes a node without replicas leave the cluster and stop. If the node is dead,
// only its record is removed.
func (pl *planner) dismiss(ctx context.Context, id engine.NodeID) error {
	if id == pl.cfg.ID {
		return pl.registration.depart(ctx)
	}
	p, err := pl.others.peers.Get(id)
	if err != nil {
		return err
	}
	call, cancel := context.WithTimeout(ctx, 2*pl.cfg.CallTimeout)
	defer cancel()
	_, err = p.Depart(call, &peerpb.Empty{})
	if err = peer.CallError(id, err, false, false); err == nil || !peer.IsUnreachable(err) {
		return err // a node that departs removes its own record
	}
	return pl.catalogue.forget(ctx, id)
}

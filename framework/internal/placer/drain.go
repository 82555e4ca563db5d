package placer

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

// leaderWait is how long a drain waits for a group without a leader.
const leaderWait = 15 * time.Second

// Drain moves one replica off a node, or dismisses the node if it has none.
func (p *Placer) Drain(ctx context.Context, r service.DrainRequest) (rep service.DrainReport, err error) {
	v := p.cfg.Views.Get()
	if err := v.NeedsLevel("draining", level.Drain); err != nil {
		return rep, err
	}
	id, known := v.NodeNamed(r.Node)
	switch expired := expiredNamed(v.State, r.Node); {
	case !known && expired != "" && r.Cancel:
		return rep, nil
	case !known && expired != "": // so that it cannot register again
		err = p.cfg.Dismiss(ctx, expired)
		return service.DrainReport{Done: err == nil}, err
	case !known && (v.State.HasDeparted(engine.NodeID(r.Node)) || p.cfg.Gossip.Roster(v).HasLeft(r.Node)):
		if r.Cancel {
			return rep, engine.ErrNoSuchNode.Because("node %q has left the cluster already: start it with an empty data directory to add it again", r.Node)
		}
		return service.DrainReport{Done: true}, nil // an earlier call has drained the node
	case !known:
		return rep, engine.ErrNoSuchNode.Because("no such node: %q; see 'diarchy members'", r.Node)
	case r.Cancel:
		return rep, p.markDraining(ctx, id, false)
	}
	rep, err = p.drainOne(ctx, id, r)
	if errors.Is(err, engine.ErrConflict) || errors.Is(err, engine.ErrWouldLoseQuorum) || errors.Is(err, engine.ErrTooLarge) ||
		errors.Is(err, engine.ErrUnsupported) {
		if undone := p.markDraining(ctx, id, v.Nodes[id].Draining); undone != nil {
			return rep, engine.ErrMaybe.Because("%s; the node still counts as being drained: %s", err, undone)
		}
	}
	// The catalogue forgets a node that has lost its name together with its last replica.
	rep.Done = err == nil && (rep.Done || p.cfg.Views.Get().Nodes[id] == nil)
	return rep, err
}

func (p *Placer) markDraining(ctx context.Context, id engine.NodeID, draining bool) error {
	if n := p.cfg.Views.Get().Nodes[id]; n == nil || n.Draining == draining {
		return nil
	}
	_, err := p.cfg.Change(ctx, catalogue.Command{Op: catalogue.OpDrain, Target: id, Cancel: !draining})
	return err
}

// drainOne waits until one of a node's replicas can move. It marks the node only when it knows that
// all of them have a place to go.
func (p *Placer) drainOne(ctx context.Context, id engine.NodeID, r service.DrainRequest) (rep service.DrainReport, err error) {
	var waits error = engine.ErrDeadline
	for began := time.Now(); ; {
		t, err := p.pursue(ctx, goals{drain: id, shrink: r.Shrink})
		if errors.Is(err, engine.ErrDeadline) {
			return rep, engine.ErrDeadline.Because("no replica could begin to move: %v", waits)
		} else if err != nil {
			return rep, err
		}
		if err := checkKeepsReverts(t.state, t.groups, id); err != nil && !r.AcceptLoss {
			return rep, err
		}
		left := len(t.state.GroupsOn(id))
		if waits = t.drainErr; len(t.own) > 0 {
			if waits = t.outcomes[0].Err; t.outcomes[0].Begun {
				return service.DrainReport{Group: t.toDrain.Name, To: t.state.NameOf(t.own[0].Move.To), Left: left - 1}, waits
			}
		}
		switch n := t.state.Node(id); {
		case waits != nil && !plan.CanWait(waits):
			return rep, waits
		case n != nil && !n.Draining:
			if err := p.markDraining(ctx, id, true); err != nil {
				return rep, err
			}
			waits = engine.ErrMaybe.Because("the time ran out when the node had been marked: repeat the command")
			continue // until now, the node could get more replicas
		case left == 0:
			return service.DrainReport{Done: true}, p.cfg.Dismiss(ctx, id)
		case !health.HasLeader(t.toDrain.Status) && time.Since(began) > leaderWait:
			return rep, engine.ErrNoQuorum.Because("%s, so its replica cannot move: bring its quorum back, or recover or destroy it, and repeat the command", waits)
		}
		notify.Sleep(ctx, p.cfg.Tick/4)
		p.cfg.Renew(ctx)
	}
}

// checkKeepsReverts refuses to begin a drain that would remove the last copy of the state from before a group's upgrade.
// A copy on another node that is being drained does not count.
func checkKeepsReverts(s *catalogue.State, groups []plan.Group, id engine.NodeID) error {
	hasCopy := func(r service.ReplicaStatus) bool {
		n := s.Node(r.Node)
		return n != nil && !n.Draining && r.Reachable && r.Machine.Kept != nil && r.Machine.Kept.File != ""
	}
	hasOtherCopy := func(r service.ReplicaStatus) bool { return r.Node != id && hasCopy(r) }
	for _, g := range groups {
		own := health.Of(g.Status, id)
		if hasCopy(*own) && !slices.ContainsFunc(g.Status.Replicas, hasOtherCopy) {
			return engine.ErrConflict.Because("node %s was not drained, because its file %s is the last copy of the state that 'diarchy group revert %s' returns to. "+
				"Once you have copied the file or no longer need it, add --i-accept-loss (API: accept_loss)", s.NameOf(id), own.Machine.Kept.File, g.Name)
		}
	}
	return nil
}

package framework

import (
	"context"
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

var _ service.Follower = (*Node)(nil)

// TailFrom implements service.Follower.
func (n *Node) TailFrom(ctx context.Context, group string, from service.Token, each func(service.TailEntry) error) error {
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return err
	}
	var stopped error // the error of the caller's function, passed on unchanged
	pass := func(e service.TailEntry) error {
		from.Number, stopped = e.Number+1, each(e)
		return stopped
	}
	if t.local != nil {
		err = t.local.TailFrom(ctx, from, pass)
	}
	if t.local == nil || stopped == nil && errors.Is(err, engine.ErrNotLeader) {
		err = n.followRemote(ctx, t, from.History, func(ctx context.Context, p *peer.Peer, now service.Token) error {
			if from.Number == 0 {
				from.Number = now.Number + 1
			}
			err := p.TailGroup(ctx, t.info.ID, from.Number, func(e service.TailEntry) error {
				e.History = now.History
				return pass(e)
			})
			if stopped != nil {
				return nil
			}
			return err
		})
	}
	switch {
	case stopped != nil:
		return stopped
	case ctx.Err() != nil:
		return ctx.Err()
	}
	return n.followError(ctx, t, from.History, err)
}

// WaitAfter implements service.Follower.
func (n *Node) WaitAfter(ctx context.Context, group string, after service.Token) (service.Token, error) {
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return service.Token{}, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)()
	now, err := n.waitAfter(ctx, t, after, false)
	return now, n.followError(ctx, t, after.History, err)
}

// waitAfter gets "isBack" if the local replica has sent the wait away before, and no other has helped.
func (n *Node) waitAfter(ctx context.Context, t target, after service.Token, isBack bool) (reached service.Token, err error) {
	heldUp := false
	if t.local != nil {
		now, err := t.local.WaitAfter(ctx, after)
		heldUp = replica.SentAway(err)
		if !errors.Is(err, engine.ErrNotLeader) || heldUp && isBack {
			return now, err
		}
		if heldUp {
			if !n.remoteWaits.enter("", remoteWaitsMax) {
				return n.waitAfter(replica.Staying(ctx), t, after, true)
			}
			defer n.remoteWaits.leave("")
		}
	}
	err = n.followRemote(ctx, t, after.History, func(ctx context.Context, p *peer.Peer, now service.Token) error {
		if reached = now; now.Follows(after) {
			return nil
		}
		if _, err := p.WaitIndex(ctx, &peerpb.WaitRequest{Group: t.info.ID[:], After: after.Number}); err != nil {
			return p.CallError(err, false, false)
		}
		// The answer names no history, so ask for the replica's state again.
		then, err := n.others.ReplicaState(ctx, p.Node, t.info.ID)
		if err != nil {
			return err
		}
		if reached = (service.Token{History: then.History, Number: then.Number}); reached.History != now.History && !reached.Follows(after) {
			return service.HistoryEnded(t.info.Name)
		}
		return nil
	})
	switch {
	case heldUp && helpsElsewhere(err, progress):
		return n.waitAfter(replica.Staying(ctx), t, after, true)
	case reached != (service.Token{}) && errors.Is(err, engine.ErrDeadline): // a timeout is no error
		return reached, nil
	}
	return reached, err
}

// followError is the error for a caller that has followed a group. A replica that stops because its
// group was destroyed must not say ErrStopped: clients would continue on another node, and perhaps
// in a new group of the same name.
func (n *Node) followError(ctx context.Context, t target, seen engine.UUID, err error) error {
	if errors.Is(err, engine.ErrNoQuorum) { // the replicas may have heard of the group's end before this node
		limited, cancel := context.WithTimeout(ctx, n.cfg.CallTimeout/2)
		n.catalogue.fetch(limited)
		cancel()
	}
	v, id := n.views.Get(), t.info.ID
	// A tombstone lasts only until all replicas of the group are removed.
	if err != nil && v.ByID[id] == nil && (v.State.Tombstone(id) != nil || n.replicas.get(id) == nil) {
		return engine.ErrNoSuchGroup.Because("group %q was destroyed", t.info.Name)
	}
	if seen != (engine.UUID{}) { // a wait that has timed out needs the right error too
		err = n.catalogue.confirmEnded(context.WithoutCancel(ctx), t, seen, err)
	}
	return n.router.clientError(err)
}

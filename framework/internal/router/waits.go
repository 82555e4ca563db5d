package router

import (
	"context"
	"errors"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
)

const (
	// RemoteWaitsMax bounds the waits that a node passes on to other nodes. Each takes a stream of a
	// connection, which has 4,096 and is needed for everything else too.
	RemoteWaitsMax = 3072
	// RemotePollsMax are further slots for requests that do not wait, so that a response that is ready gets through.
	RemotePollsMax = 256
)

// remoteWaits shares the slots for waits that are passed on. A client may hold twice as many as are free. So one
// that is alone gets two thirds, and something is left for the next. The zero value is ready for use.
type remoteWaits struct {
	mu       sync.Mutex
	all      int
	byClient map[string]int // has no zeros
}

// enter takes one of so many slots, if the client may have it.
func (w *remoteWaits) enter(client string, slots int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.byClient[client] >= 2*(slots-w.all) {
		return false
	}
	if w.byClient == nil {
		w.byClient = map[string]int{}
	}
	w.all++
	w.byClient[client]++
	return true
}

func (w *remoteWaits) leave(client string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.all--
	if w.byClient[client]--; w.byClient[client] == 0 {
		delete(w.byClient, client)
	}
}

// WaitAfter waits on the local replica, or else on another, until the group has passed a token. It returns the state reached.
func (r *Router) WaitAfter(ctx context.Context, t Target, after service.Token) (service.Token, error) {
	return r.waitAfter(ctx, t, after, false)
}

// waitAfter gets "isBack" if the local replica has sent the wait away before, and no other has helped.
func (r *Router) waitAfter(ctx context.Context, t Target, after service.Token, isBack bool) (reached service.Token, err error) {
	heldUp := false
	if t.Local != nil {
		now, err := t.Local.WaitAfter(ctx, after)
		heldUp = replica.SentAway(err)
		if !errors.Is(err, engine.ErrNotLeader) || heldUp && isBack {
			return now, err
		}
		if heldUp {
			if !r.remoteWaits.enter("", RemoteWaitsMax) {
				return r.waitAfter(replica.Staying(ctx), t, after, true)
			}
			defer r.remoteWaits.leave("")
		}
	}
	err = r.FollowRemote(ctx, t, after.History, func(ctx context.Context, p *peer.Peer, now service.Token) error {
		if reached = now; now.Follows(after) {
			return nil
		}
		if _, err := p.WaitIndex(ctx, &peerpb.WaitRequest{Group: t.Info.ID[:], After: after.Number}); err != nil {
			return p.CallError(err, false, false)
		}
		// The response names no history, so ask for the replica's state again.
		then, err := r.cfg.Others.ReplicaState(ctx, p.Node, t.Info.ID)
		if err != nil {
			return err
		}
		if reached = (service.Token{History: then.History, Number: then.Number}); reached.History != now.History && !reached.Follows(after) {
			return service.HistoryEnded(t.Info.Name)
		}
		return nil
	})
	switch {
	case heldUp && MayTryAnother(err, LiveState):
		return r.waitAfter(replica.Staying(ctx), t, after, true)
	case reached != (service.Token{}) && errors.Is(err, engine.ErrDeadline): // a timeout is no error
		return reached, nil
	}
	return reached, err
}

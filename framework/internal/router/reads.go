package router

import (
	"context"
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// A ReadBatch has the reads of one message of a stream.
type ReadBatch = Batch[service.ReadQuery, service.Answer]

// reads is how reads reach the leader's replica.
var reads = &requestKind[service.ReadQuery, service.Answer]{
	noForward: func(q *service.ReadQuery) bool { return q.NoForward },
	local:     func(ctx context.Context, g *replica.Group, b ReadBatch) { g.QueryAsync(ctx, b.Requests, b.Done) },
	remote: func(ctx context.Context, peers *peer.Pool, p *peer.Peer, group engine.UUID, b ReadBatch) {
		b.goEach(func(q service.ReadQuery) (service.Answer, error) {
			return peer.AskLeader(ctx, peers, group, p.Node, true, func(ctx context.Context) (service.Answer, error) { return p.QueryGroup(ctx, group, q) })
		})
	},
}

// suitsFollower reports whether a follower may serve a read. It may not if the client has forbidden
// forwarding: such a client takes the node that responds for the leader, and sends its commands there.
func suitsFollower(q *service.ReadQuery) bool {
	return q.Consistency == service.Linearizable && !q.NoForward
}

// Query executes a read on the group's leader or on this node's follower, or a stale one on any replica.
func (r *Router) Query(ctx context.Context, t Target, q service.ReadQuery) (service.Answer, error) {
	switch {
	case t.Local != nil && suitsFollower(&q) && t.Local.ReadsAsFollower():
		return notify.Await(q, func(qs []service.ReadQuery, done func(int, service.Answer, error)) {
			r.queryFollower(ctx, t, ReadBatch{qs, done})
		})
	case q.Consistency != service.Stale:
		return dispatchOne(ctx, r, t, reads, q)
	case t.Local != nil:
		a, err := t.Local.Query(ctx, q)
		if q.NoForward || !errors.Is(err, engine.ErrNotLeader) {
			return a, r.ClientError(err)
		}
		return r.queryElsewhere(ctx, t, q, err)
	case q.NoForward:
		return service.Answer{}, r.ClientError(&engine.Error{Code: engine.CodeNotLeader, Message: "this node has no replica of the group", Leader: r.leaderHint(t.Info.ID)})
	}
	return r.queryElsewhere(ctx, t, q, nil)
}

// queryElsewhere takes a stale read to the other replicas. "here" is the refusal of this node's, if it has one: that
// is held up or has not caught up, or only others can know the token's history.
func (r *Router) queryElsewhere(ctx context.Context, t Target, q service.ReadQuery, here error) (service.Answer, error) {
	a, err := anyReplica(ctx, r, t, func(ctx context.Context, p *peer.Peer) (service.Answer, error) {
		return p.QueryGroup(ctx, t.Info.ID, q)
	})
	if replica.SentAway(here) && MayTryAnother(err, LiveState) {
		a, err = t.Local.Query(replica.Staying(ctx), q)
		return a, r.ClientError(err)
	}
	switch {
	case errors.Is(err, engine.ErrNotLeader):
		err = engine.ErrNoQuorum.Because("no replica that this node reaches can answer: %v", err)
	case here != nil && (peer.IsUnreachable(err) || errors.Is(err, engine.ErrNoQuorum)):
		err = engine.ErrNoQuorum.Because("this node reaches no other replica, and its own cannot answer: %v", here)
	}
	return a, err
}

// QueryAll is like query, for the reads of a stream. It does not block.
func (r *Router) QueryAll(ctx context.Context, t Target, b ReadBatch) {
	stale, others := b.split(func(q *service.ReadQuery) bool { return q.Consistency == service.Stale })
	if len(others.Requests) > 0 && t.Local != nil && t.Local.ReadsAsFollower() {
		var here ReadBatch
		here, others = others.split(suitsFollower)
		r.queryFollower(ctx, t, here)
	}
	dispatchStream(ctx, r, t, reads, others)
	switch {
	case len(stale.Requests) == 0:
	case t.Local != nil:
		t.Local.QueryAsync(ctx, stale.Requests, func(i int, a service.Answer, err error) {
			if err == nil || stale.Requests[i].NoForward || !errors.Is(err, engine.ErrNotLeader) {
				stale.Done(i, a, r.ClientError(err))
				return
			}
			go func() {
				a, err := r.queryElsewhere(ctx, t, stale.Requests[i], err)
				stale.Done(i, a, err)
			}()
		})
	default:
		stale.goEach(func(q service.ReadQuery) (service.Answer, error) { return r.Query(ctx, t, q) })
	}
}

// queryFollower lets this node's follower serve linearizable reads, and forwards those that it leaves to
// the leader. It does not block.
func (r *Router) queryFollower(ctx context.Context, t Target, b ReadBatch) {
	t.Local.QueryAsFollower(ctx, b.Requests, func(i int, a service.Answer, err error) {
		if !errors.Is(err, engine.ErrNotLeader) {
			b.Done(i, a, r.ClientError(err))
			return
		}
		go dispatchStream(ctx, r, t, reads, b.only([]int{i})) // the engine may be calling, and this asks for its status
	})
}

package framework

import (
	"context"
	"errors"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

var _ service.AsyncReader = (*Node)(nil)

type readBatch = batch[service.ReadQuery, service.Answer]

// reads is how reads reach the leader's replica.
var reads = &requestKind[service.ReadQuery, service.Answer]{
	noForward: func(q *service.ReadQuery) bool { return q.NoForward },
	here:      func(ctx context.Context, g *replica.Group, b readBatch) { g.QueryAsync(ctx, b.requests, b.done) },
	there: func(ctx context.Context, peers *peer.Pool, p *peer.Peer, group engine.UUID, b readBatch) {
		b.goEach(func(q service.ReadQuery) (service.Answer, error) {
			return peer.AskLeader(ctx, peers, group, p.Node, true, func(ctx context.Context) (service.Answer, error) { return p.QueryGroup(ctx, group, q) })
		})
	},
}

// Query implements Service.
func (n *Node) Query(ctx context.Context, group string, q service.ReadQuery) (a service.Answer, err error) {
	ctx, watch := n.watcher.begin(ctx, group)
	ended := watch.add(watchedRead(&q))
	t, err := n.catalogue.resolve(ctx, group)
	if err == nil {
		a, err = n.router.query(ctx, t, q)
		err = n.catalogue.confirmEnded(ctx, t, q.After.History, err)
	}
	if ended != nil {
		ended(a.Token, service.Stages{}, err)
	}
	return a, err
}

// suitsFollower reports whether a follower may serve a read. It may not if the client has forbidden
// forwarding: such a client takes the node that answers for the leader, and sends its commands there.
func suitsFollower(q *service.ReadQuery) bool {
	return q.Consistency == service.Linearizable && !q.NoForward
}

// query executes a read on the group's leader or on this node's follower, or a stale one on any replica.
func (r *router) query(ctx context.Context, t target, q service.ReadQuery) (service.Answer, error) {
	switch {
	case t.local != nil && suitsFollower(&q) && t.local.ReadsAsFollower():
		return notify.Await(q, func(qs []service.ReadQuery, done func(int, service.Answer, error)) {
			r.queryFollower(ctx, t, readBatch{qs, done})
		})
	case q.Consistency != service.Stale:
		return routeOne(ctx, r, t, reads, q)
	case t.local != nil:
		a, err := t.local.Query(ctx, q)
		if q.NoForward || !errors.Is(err, engine.ErrNotLeader) {
			return a, r.clientError(err)
		}
		return r.queryElsewhere(ctx, t, q, err)
	case q.NoForward:
		return service.Answer{}, r.clientError(&engine.Error{Code: engine.CodeNotLeader, Message: "this node has no replica of the group", Leader: r.leaderHint(t.info.ID)})
	}
	return r.queryElsewhere(ctx, t, q, nil)
}

// queryElsewhere takes a stale read to the other replicas. "here" is the refusal of this node's, if it has one: that
// is held up or has not caught up, or only others can know the token's history.
func (r *router) queryElsewhere(ctx context.Context, t target, q service.ReadQuery, here error) (service.Answer, error) {
	a, err := anyReplica(ctx, r, t, func(ctx context.Context, p *peer.Peer) (service.Answer, error) {
		return p.QueryGroup(ctx, t.info.ID, q)
	})
	if replica.SentAway(here) && helpsElsewhere(err, progress) {
		a, err = t.local.Query(replica.Staying(ctx), q)
		return a, r.clientError(err)
	}
	switch {
	case errors.Is(err, engine.ErrNotLeader):
		err = engine.ErrNoQuorum.Because("no replica that this node reaches can answer: %v", err)
	case here != nil && (peer.IsUnreachable(err) || errors.Is(err, engine.ErrNoQuorum)):
		err = engine.ErrNoQuorum.Because("this node reaches no other replica, and its own cannot answer: %v", here)
	}
	return a, err
}

// QueryAsync implements service.AsyncReader.
func (n *Node) QueryAsync(parent context.Context, group string, queries []service.ReadQuery, done func(i int, a service.Answer, err error)) {
	ctx, watch := n.watcher.begin(parent, group)
	b := readBatch{queries, watch.addReads(queries, done)}
	if t, ok := n.router.lookup(group); ok {
		n.router.queryAll(ctx, t, n.confirmingEnds(ctx, t, b))
		return
	}
	go func() { // rare: the node may have to ask other nodes about the group
		t, err := n.catalogue.resolve(ctx, group)
		if err != nil {
			b.fail(err)
			return
		}
		n.router.queryAll(ctx, t, n.confirmingEnds(ctx, t, b))
	}()
}

// confirmingEnds passes the errors of reads with a token through catalogueClient.confirmEnded.
func (n *Node) confirmingEnds(ctx context.Context, t target, b readBatch) readBatch {
	if !slices.ContainsFunc(b.requests, func(q service.ReadQuery) bool { return q.After.History != (engine.UUID{}) }) {
		return b
	}
	return readBatch{b.requests, func(i int, a service.Answer, err error) {
		if !errors.Is(err, engine.ErrOtherHistory) {
			b.done(i, a, err)
			return
		}
		go func() {
			b.done(i, service.Answer{}, n.catalogue.confirmEnded(ctx, t, b.requests[i].After.History, err))
		}()
	}}
}

// queryAll is like query, for the reads of a stream. It does not block.
func (r *router) queryAll(ctx context.Context, t target, b readBatch) {
	stale, others := b.split(func(q *service.ReadQuery) bool { return q.Consistency == service.Stale })
	if len(others.requests) > 0 && t.local != nil && t.local.ReadsAsFollower() {
		var here readBatch
		here, others = others.split(suitsFollower)
		r.queryFollower(ctx, t, here)
	}
	routeStream(ctx, r, t, reads, others)
	switch {
	case len(stale.requests) == 0:
	case t.local != nil:
		t.local.QueryAsync(ctx, stale.requests, func(i int, a service.Answer, err error) {
			if err == nil || stale.requests[i].NoForward || !errors.Is(err, engine.ErrNotLeader) {
				stale.done(i, a, r.clientError(err))
				return
			}
			go func() {
				a, err := r.queryElsewhere(ctx, t, stale.requests[i], err)
				stale.done(i, a, err)
			}()
		})
	default:
		stale.goEach(func(q service.ReadQuery) (service.Answer, error) { return r.query(ctx, t, q) })
	}
}

// queryFollower lets this node's follower serve linearizable reads, and forwards those that it leaves to
// the leader. It does not block.
func (r *router) queryFollower(ctx context.Context, t target, b readBatch) {
	t.local.QueryAsFollower(ctx, b.requests, func(i int, a service.Answer, err error) {
		if !errors.Is(err, engine.ErrNotLeader) {
			b.done(i, a, r.clientError(err))
			return
		}
		go routeStream(ctx, r, t, reads, b.only([]int{i})) // the engine may be calling, and this asks for its status
	})
}

package framework

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// Every request for a group's leader takes the path in this file. It goes to the node that
// probably leads, and that node does not forward it again. If it fails, node_retry.go decides
// whether it is sent again, to the leader that is known by then.

// requestKind says how requests of type Q reach a replica. The functions "here" and "there" answer
// each request once. They may block only if the kind is never given to routeStream.
type requestKind[Q, A any] struct {
	ordered   bool // a stream's requests must reach the leader in their order
	noForward func(*Q) bool
	here      func(ctx context.Context, g *replica.Group, b batch[Q, A])
	there     func(ctx context.Context, peers *peer.Pool, p *peer.Peer, group engine.UUID, b batch[Q, A])
}

// routeStream takes requests from a stream to their leader. It does not block.
func routeStream[Q, A any](ctx context.Context, r *router, t target, kind *requestKind[Q, A], b batch[Q, A]) {
	if len(b.requests) > 0 {
		journey[Q, A]{router: r, ctx: ctx, t: t, kind: kind, stream: true}.start(b)
	}
}

// routeOne takes one request to its leader, and waits for the answer.
func routeOne[Q, A any](ctx context.Context, r *router, t target, kind *requestKind[Q, A], q Q) (A, error) {
	return notify.Await(q, func(requests []Q, done func(int, A, error)) {
		journey[Q, A]{router: r, ctx: ctx, t: t, kind: kind}.start(batch[Q, A]{requests, done})
	})
}

// route executes an operation on the group's leader: with the function "local" if that is this
// node's replica, and else with "remote".
func route[A any](ctx context.Context, r *router, t target, local func(*replica.Group) (A, error), remote func(*peer.Peer) (A, error)) (A, error) {
	return routeOne(ctx, r, t, &requestKind[struct{}, A]{
		noForward: func(*struct{}) bool { return false },
		here: func(_ context.Context, g *replica.Group, b batch[struct{}, A]) {
			a, err := local(g)
			b.done(0, a, err)
		},
		there: func(_ context.Context, _ *peer.Pool, p *peer.Peer, _ engine.UUID, b batch[struct{}, A]) {
			a, err := remote(p)
			b.done(0, a, err)
		},
	}, struct{}{})
}

// journey is the way of some requests to their leader. It is a value: each retry has its own copy.
type journey[Q, A any] struct {
	*router
	ctx     context.Context
	t       target
	kind    *requestKind[Q, A]
	stream  bool
	retries int
	until   time.Time // the end of waiting for a leader; zero before the first wait
}

func (j journey[Q, A]) start(b batch[Q, A]) {
	if to := j.firstChoice(j.t, j.stream); to != "" {
		j.send(b, to, nil)
		return
	}
	// A request that must not be forwarded does not wait here. But a stream's commands do: the
	// refusal names the leader, and so tells the client where to send the next ones.
	if !j.inOrder() {
		var kept batch[Q, A]
		if kept, b = b.split(j.kind.noForward); len(kept.requests) > 0 {
			kept.fail(j.clientError(j.notHereError(j.t, "")))
		}
		if len(b.requests) == 0 {
			return
		}
	}
	go func(j journey[Q, A]) {
		to, err := j.awaitLeader("", 0)
		j.send(b, to, err)
	}(j)
}

func (j *journey[Q, A]) inOrder() bool { return j.stream && j.kind.ordered }

// awaitLeader is router.leader, limited by the time that the journey has left. A leader that is
// known already is returned even after that.
func (j *journey[Q, A]) awaitLeader(asked engine.NodeID, pause time.Duration) (engine.NodeID, error) {
	if j.until.IsZero() {
		j.until = time.Now().Add(j.cfg.LeaderWait)
	}
	ctx, cancel := context.WithDeadline(j.ctx, j.until)
	defer cancel()
	defer noteLeaderless(ctx, time.Now())
	return j.leader(ctx, &j.t, asked, pause)
}

// send makes one attempt on a node. If err says why there is no node to ask, the requests get err.
func (j journey[Q, A]) send(b batch[Q, A], to engine.NodeID, err error) {
	var p *peer.Peer
	if err == nil && to != j.cfg.ID {
		var kept batch[Q, A]
		if kept, b = b.split(j.kind.noForward); len(kept.requests) > 0 {
			kept.fail(j.clientError(j.notHereError(j.t, to)))
		}
		if len(b.requests) == 0 {
			return
		}
		p, err = j.others.Peers.Get(to)
	}
	if err != nil {
		b.fail(j.lastError(j.t, err))
		return
	}
	a := &attempt[Q, A]{journey: j, sent: b, to: to}
	if p == nil {
		j.kind.here(j.ctx, j.t.local, batch[Q, A]{b.requests, a.answer})
	} else {
		j.kind.there(j.ctx, j.others.Peers, p, j.t.info.ID, batch[Q, A]{b.requests, a.answer})
	}
}

// attempt is a batch that was sent to one node. The requests that this node refuses share one
// goroutine, which waits for the leader and sends them on in their order.
type attempt[Q, A any] struct {
	journey journey[Q, A]
	sent    batch[Q, A]
	to      engine.NodeID

	mu       sync.Mutex
	refused  []int // indexes of the requests that wait to be sent again
	retrying bool  // the goroutine runs; always true while "refused" is not empty
}

// answer passes the answer to the i-th request on to its caller, or has the request sent again. It
// does not block.
func (a *attempt[Q, A]) answer(i int, v A, err error) {
	if err == nil {
		a.sent.done(i, v, nil)
		return
	}
	j := &a.journey
	f := failure{err: err, forwarded: a.to != j.cfg.ID, noForward: j.kind.noForward(&a.sent.requests[i]), inOrder: j.inOrder(), retries: j.retries}
	if !f.mayRetry() {
		a.sent.done(i, v, j.lastError(j.t, err))
		return
	}
	if f.inOrder {
		next := *j
		next.retries++
		if to := j.successor(j.t, a.to, err); to != "" {
			next.send(a.sent.only([]int{i}), to, nil)
		} else {
			a.sent.done(i, v, j.lastError(j.t, err))
		}
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.refused = append(a.refused, i)
	if !a.retrying {
		a.retrying = true
		go a.retry(f)
	}
}

func (a *attempt[Q, A]) retry(f failure) {
	j := a.journey
	j.retries++
	j.updateHint(j.t, a.to, f.err)
	pause := f.pause(j.cfg.Tick)
	to, err := j.awaitLeader(a.to, pause)
	if err != nil && pause > 0 {
		err = f.err // the refusal of a supposed leader says more than "no leader"
	}
	for refused := a.takeRefused(); len(refused) > 0; refused = a.takeRefused() {
		slices.Sort(refused)
		j.send(a.sent.only(refused), to, err)
	}
}

func (a *attempt[Q, A]) takeRefused() []int {
	a.mu.Lock()
	defer a.mu.Unlock()
	refused := a.refused
	a.refused, a.retrying = nil, len(refused) > 0
	return refused
}

// batch is some requests, and the function that gets the answer to each.
type batch[Q, A any] struct {
	requests []Q
	done     func(i int, a A, err error)
}

func (b batch[Q, A]) fail(err error) {
	var none A
	for i := range b.requests {
		b.done(i, none, err)
	}
}

// goEach answers each request with a function that blocks, in a goroutine of its own.
func (b batch[Q, A]) goEach(answer func(Q) (A, error)) {
	for i := range b.requests {
		go func() {
			a, err := answer(b.requests[i])
			b.done(i, a, err)
		}()
	}
}

// only returns the requests with the given indexes, which are sorted.
func (b batch[Q, A]) only(indexes []int) batch[Q, A] {
	if len(indexes) == len(b.requests) {
		return b
	}
	requests := make([]Q, len(indexes))
	for k, i := range indexes {
		requests[k] = b.requests[i]
	}
	return batch[Q, A]{requests, func(k int, a A, err error) { b.done(indexes[k], a, err) }}
}

// split divides the requests by a test. It allocates nothing if they are all alike.
func (b batch[Q, A]) split(test func(*Q) bool) (yes, no batch[Q, A]) {
	passed := 0
	for i := range b.requests {
		if test(&b.requests[i]) {
			passed++
		}
	}
	switch passed {
	case 0:
		return yes, b
	case len(b.requests):
		return b, no
	}
	indexes := map[bool][]int{}
	for i := range b.requests {
		is := test(&b.requests[i])
		indexes[is] = append(indexes[is], i)
	}
	return b.only(indexes[true]), b.only(indexes[false])
}

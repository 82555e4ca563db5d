package router

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Every request for a group's leader takes the path in this file. It goes to the node that
// probably leads, and that node does not forward it again. If it fails, retry.go decides
// whether it is sent again, to the leader that is known by then.

// requestKind says how requests of type Q reach a replica. The functions "local" and "remote" complete
// each request once. They may block only if the kind is never given to dispatchStream.
type requestKind[Q, A any] struct {
	ordered   bool // a stream's requests must reach the leader in their order
	noForward func(*Q) bool
	local     func(ctx context.Context, g *replica.Group, b Batch[Q, A])
	remote    func(ctx context.Context, peers *peer.Pool, p *peer.Peer, group engine.UUID, b Batch[Q, A])
}

// dispatchStream takes requests from a stream to their leader. It does not block.
func dispatchStream[Q, A any](ctx context.Context, r *Router, t Target, kind *requestKind[Q, A], b Batch[Q, A]) {
	if len(b.Requests) > 0 {
		dispatch[Q, A]{Router: r, ctx: ctx, t: t, kind: kind, stream: true}.start(b)
	}
}

// dispatchOne takes one request to its leader, and waits for the response.
func dispatchOne[Q, A any](ctx context.Context, r *Router, t Target, kind *requestKind[Q, A], q Q) (A, error) {
	return notify.Await(q, func(requests []Q, done func(int, A, error)) {
		dispatch[Q, A]{Router: r, ctx: ctx, t: t, kind: kind}.start(Batch[Q, A]{requests, done})
	})
}

// ToLeader executes an operation on the group's leader: with the function "local" if that is this
// node's replica, and else with "remote".
func ToLeader[A any](ctx context.Context, r *Router, t Target, local func(*replica.Group) (A, error), remote func(*peer.Peer) (A, error)) (A, error) {
	return dispatchOne(ctx, r, t, &requestKind[struct{}, A]{
		noForward: func(*struct{}) bool { return false },
		local: func(_ context.Context, g *replica.Group, b Batch[struct{}, A]) {
			a, err := local(g)
			b.Done(0, a, err)
		},
		remote: func(_ context.Context, _ *peer.Pool, p *peer.Peer, _ engine.UUID, b Batch[struct{}, A]) {
			a, err := remote(p)
			b.Done(0, a, err)
		},
	}, struct{}{})
}

// A dispatch takes some requests to their leader. It is a value: each retry has its own copy.
type dispatch[Q, A any] struct {
	*Router
	ctx     context.Context
	t       Target
	kind    *requestKind[Q, A]
	stream  bool
	retries int
	until   time.Time // the end of waiting for a leader; zero before the first wait
}

func (d dispatch[Q, A]) start(b Batch[Q, A]) {
	if to := d.firstChoice(d.t, d.stream); to != "" {
		d.send(b, to, nil)
		return
	}
	// A request that must not be forwarded does not wait here. But a stream's commands do: the
	// refusal names the leader, and so tells the client where to send the next ones.
	if !d.inOrder() {
		var kept Batch[Q, A]
		if kept, b = b.split(d.kind.noForward); len(kept.Requests) > 0 {
			kept.Fail(d.ClientError(d.notHereError(d.t, "")))
		}
		if len(b.Requests) == 0 {
			return
		}
	}
	go func(d dispatch[Q, A]) {
		to, err := d.awaitLeader("", 0)
		d.send(b, to, err)
	}(d)
}

func (d *dispatch[Q, A]) inOrder() bool { return d.stream && d.kind.ordered }

// awaitLeader is Router.leader, limited by the time that the dispatch has left. A leader that is
// known already is returned even after that.
func (d *dispatch[Q, A]) awaitLeader(asked engine.NodeID, pause time.Duration) (engine.NodeID, error) {
	if d.until.IsZero() {
		d.until = time.Now().Add(d.cfg.LeaderWait)
	}
	ctx, cancel := context.WithDeadline(d.ctx, d.until)
	defer cancel()
	defer noteLeaderWait(ctx, time.Now())
	return d.leader(ctx, &d.t, asked, pause)
}

// send makes one attempt on a node. If err says why there is no node to ask, the requests get err.
func (d dispatch[Q, A]) send(b Batch[Q, A], to engine.NodeID, err error) {
	var p *peer.Peer
	if err == nil && to != d.cfg.ID {
		var kept Batch[Q, A]
		if kept, b = b.split(d.kind.noForward); len(kept.Requests) > 0 {
			kept.Fail(d.ClientError(d.notHereError(d.t, to)))
		}
		if len(b.Requests) == 0 {
			return
		}
		p, err = d.cfg.Others.Peers.Get(to)
	}
	if err != nil {
		b.Fail(d.FinalError(d.t, err))
		return
	}
	a := &attempt[Q, A]{dispatch: d, sent: b, to: to}
	if p == nil {
		d.kind.local(d.ctx, d.t.Local, Batch[Q, A]{b.Requests, a.complete})
	} else {
		d.kind.remote(d.ctx, d.cfg.Others.Peers, p, d.t.Info.ID, Batch[Q, A]{b.Requests, a.complete})
	}
}

// attempt is a batch that was sent to one node. The requests that this node refuses share one
// goroutine, which waits for the leader and sends them on in their order.
type attempt[Q, A any] struct {
	dispatch dispatch[Q, A]
	sent     Batch[Q, A]
	to       engine.NodeID

	mu       sync.Mutex
	refused  []int // indexes of the requests that wait to be sent again
	retrying bool  // the goroutine runs; always true while "refused" is not empty
}

// complete passes the response to the i-th request on to its caller, or has the request sent again. It
// does not block.
func (a *attempt[Q, A]) complete(i int, v A, err error) {
	if err == nil {
		a.sent.Done(i, v, nil)
		return
	}
	d := &a.dispatch
	f := failure{err: err, forwarded: a.to != d.cfg.ID, noForward: d.kind.noForward(&a.sent.Requests[i]), inOrder: d.inOrder(), retries: d.retries}
	if !f.mayRetry() {
		a.sent.Done(i, v, d.FinalError(d.t, err))
		return
	}
	if f.inOrder {
		next := *d
		next.retries++
		if to := d.nextLeader(d.t, a.to, err); to != "" {
			next.send(a.sent.only([]int{i}), to, nil)
		} else {
			a.sent.Done(i, v, d.FinalError(d.t, err))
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
	d := a.dispatch
	d.retries++
	d.updateHint(d.t, a.to, f.err)
	pause := f.pause(d.cfg.Tick)
	to, err := d.awaitLeader(a.to, pause)
	if err != nil && pause > 0 {
		err = f.err // the refusal of a supposed leader says more than "no leader"
	}
	for refused := a.takeRefused(); len(refused) > 0; refused = a.takeRefused() {
		slices.Sort(refused)
		d.send(a.sent.only(refused), to, err)
	}
}

func (a *attempt[Q, A]) takeRefused() []int {
	a.mu.Lock()
	defer a.mu.Unlock()
	refused := a.refused
	a.refused, a.retrying = nil, len(refused) > 0
	return refused
}

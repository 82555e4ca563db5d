package inbound

import (
	"bytes"
	"context"
	"iter"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/protocol/pacing"
	"google.golang.org/grpc"
)

// serveBatches serves a stream of requests from another node. One goroutine receives
// messages and passes them to the function "start", which returns false once the outbox is
// finished. The calling goroutine sends the responses that arrive in the outbox.
func serveBatches[In, Out any, A response](s *Server, stream grpc.BidiStreamingServer[In, Out], o *outbox[A], start func(*In) bool, pack func([]A) *Out) error {
	ended := make(chan error, 1)
	go func() {
		for {
			m, err := stream.Recv()
			if err != nil || !start(m) {
				ended <- err
				return
			}
		}
	}()
	defer o.finish()
	for {
		stopping := false
		select {
		case <-o.wake:
		case err := <-ended:
			if peer.IsEnd(err) {
				return nil
			}
			return err
		case <-s.cfg.Serving.Done():
			stopping = true
		}
		for batch := o.take(); len(batch) > 0; batch = o.take() {
			if err := stream.Send(pack(batch)); err != nil {
				return err
			}
		}
		if stopping {
			return peer.WireStatus(engine.ErrStopped)
		}
	}
}

// runs divides a list into runs of consecutive elements that belong together with their first.
func runs[T any](list []T, together func(first, next T) bool) iter.Seq[[]T] {
	return func(yield func([]T) bool) {
		for rest := list; len(rest) > 0; {
			n := 1
			for n < len(rest) && together(rest[0], rest[n]) {
				n++
			}
			if !yield(rest[:n:n]) {
				return
			}
			rest = rest[n:]
		}
	}
}

// request is one forwarded command or read.
type request interface {
	GetRef() uint64
	GetGroup() []byte
	GetClient() uint64
	GetTimeoutNs() int64
}

// mayShareRun reports whether two requests can go to a replica as one batch. That has one deadline and keeps its
// order, so under overload one sender's request would wait for another's.
func mayShareRun(a, b request) bool {
	return bytes.Equal(a.GetGroup(), b.GetGroup()) && a.GetClient() == b.GetClient() &&
		pacing.MayShare(time.Duration(a.GetTimeoutNs()), time.Duration(b.GetTimeoutNs()))
}

// forwarded has the requests of one stream for which somebody waits.
type forwarded[Q request, A response] struct {
	ctx context.Context
	out *outbox[A]

	mu      sync.Mutex
	running map[uint64]*forwardedRun // by ref
}

// forwardedRun is the requests of one batch. Their context ends when nobody waits for any of them.
type forwardedRun struct {
	waiting int // under forwarded.mu
	cancel  context.CancelFunc
}

func newForwarded[Q request, A response](ctx context.Context) *forwarded[Q, A] {
	return &forwarded[Q, A]{ctx: ctx, out: newOutbox[A](), running: map[uint64]*forwardedRun{}}
}

// begin waits for capacity for a run, and returns its context. It returns false once the stream has ended.
func (f *forwarded[Q, A]) begin(requests []Q) (ctx context.Context, ok bool) {
	if !f.out.accept(len(requests)) {
		return nil, false
	}
	run, longest := &forwardedRun{waiting: len(requests)}, int64(0)
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, q := range requests {
		f.running[q.GetRef()], longest = run, max(longest, q.GetTimeoutNs())
	}
	if longest > 0 {
		ctx, run.cancel = context.WithTimeout(f.ctx, time.Duration(longest))
	} else {
		ctx, run.cancel = context.WithCancel(f.ctx)
	}
	return ctx, true
}

// respond sends a response, unless its request was abandoned.
func (f *forwarded[Q, A]) respond(ref uint64, a A) {
	if f.end(ref) {
		f.out.put(a)
	}
}

func (f *forwarded[Q, A]) abandon(ref uint64) {
	if f.end(ref) {
		f.out.withdraw()
	}
}

// end removes a request. It returns false if the request was removed before.
func (f *forwarded[Q, A]) end(ref uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	run := f.running[ref]
	if run == nil {
		return false
	}
	delete(f.running, ref)
	if run.waiting--; run.waiting == 0 {
		run.cancel()
	}
	return true
}

// A response is the outcome of one forwarded command or read.
type response interface{ GetValue() []byte }

// outbox collects the responses of one stream until they are sent. To bound its memory, it
// accepts no new requests while outboxOps requests are in flight, or while the total size of
// the results that wait to be sent is at least outboxBytes.
type outbox[A response] struct {
	mu       sync.Mutex
	room     sync.Cond // signalled when responses have been taken
	ready    []A
	open     int // requests in flight: accepted, but their responses are not taken yet
	bytes    int // total size of the results in the list "ready"
	finished bool
	wake     chan struct{} // has capacity 1; gets a value when the list "ready" has a new response
}

func newOutbox[A response]() *outbox[A] {
	o := &outbox[A]{wake: make(chan struct{}, 1)}
	o.room.L = &o.mu
	return o
}

// accept waits for capacity, and then counts n requests as in flight. It returns false once
// the stream has ended.
func (o *outbox[A]) accept(n int) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for !o.finished && (o.open >= outboxOps || o.bytes >= outboxBytes) {
		o.room.Wait()
	}
	o.open += n
	return !o.finished
}

func (o *outbox[A]) put(x A) {
	o.mu.Lock()
	o.ready = append(o.ready, x)
	o.bytes += len(x.GetValue())
	o.mu.Unlock()
	notify.Poke(o.wake)
}

// withdraw is called for a request in flight that will get no response.
func (o *outbox[A]) withdraw() {
	o.mu.Lock()
	o.open--
	o.mu.Unlock()
	o.room.Broadcast()
}

// take removes and returns responses that fit into one message.
func (o *outbox[A]) take() []A {
	o.mu.Lock()
	defer o.mu.Unlock()
	n, bytes := 0, 0
	for n < len(o.ready) && n < peer.LaneBatchOps && (bytes == 0 || bytes+len(o.ready[n].GetValue()) <= peer.LaneBatchBytes) {
		bytes += len(o.ready[n].GetValue())
		n++
	}
	batch := o.ready[:n:n]
	if o.ready = o.ready[n:]; len(o.ready) == 0 {
		o.ready = nil
	}
	o.open -= n
	o.bytes -= bytes
	o.room.Broadcast()
	return batch
}

func (o *outbox[A]) finish() {
	o.mu.Lock()
	o.finished = true
	o.mu.Unlock()
	o.room.Broadcast()
}

const (
	outboxOps   = 8192
	outboxBytes = 16 << 20
)

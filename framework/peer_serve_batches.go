package framework

import (
	"iter"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"google.golang.org/grpc"
)

// serveBatches serves a stream of requests from another node. One goroutine receives
// messages and passes them to the function "start", which returns false once the outbox is
// finished. The calling goroutine sends the answers that arrive in the outbox.
func serveBatches[In, Out any, A answer](s *peerService, stream grpc.BidiStreamingServer[In, Out], o *outbox[A], start func(*In) bool, pack func([]A) *Out) error {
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
		case <-s.serving.Done():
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

// answer is the answer to one forwarded command or read.
type answer interface{ GetValue() []byte }

// outbox collects the answers of one stream until they are sent. To bound its memory, it
// accepts no new requests while outboxOps requests are in flight, or while the total size of
// the results that wait to be sent is at least outboxBytes.
type outbox[A answer] struct {
	mu       sync.Mutex
	room     sync.Cond // signalled when answers have been taken
	ready    []A
	open     int // requests in flight: accepted, but their answers are not taken yet
	bytes    int // total size of the results in the list "ready"
	finished bool
	wake     chan struct{} // has capacity 1; gets a value when the list "ready" has a new answer
}

func newOutbox[A answer]() *outbox[A] {
	o := &outbox[A]{wake: make(chan struct{}, 1)}
	o.room.L = &o.mu
	return o
}

// accept waits for room, and then counts n requests as in flight. It returns false once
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

// withdraw is called for a request in flight that will get no answer.
func (o *outbox[A]) withdraw() {
	o.mu.Lock()
	o.open--
	o.mu.Unlock()
	o.room.Broadcast()
}

// take removes and returns answers that fit into one message.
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

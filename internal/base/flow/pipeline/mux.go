package pipeline

import (
	"cmp"
	"errors"
	"slices"
	"sync"
)

// Config describes a stream of requests of type Q.
type Config[Q any] struct {
	// RequestsMax and BytesMax limit the requests without a result. A request of more than BytesMax is
	// accepted when no other has any bytes.
	RequestsMax, BytesMax int
	// Size returns the bytes of a request.
	Size func(*Q) int
	// Send sends one message, which it fills with [Mux.Take]. It may block, and never runs twice at a
	// time. It may find nothing to take. If it cannot send, the queued requests wait for [Mux.Fail]
	// or [Mux.Close].
	Send func()
	// BufferBytes is how much the stream takes without blocking while the other side reads nothing.
	// Within this limit a caller runs Send itself, which saves a switch to another goroutine. It is 0
	// if any write may block, as with gRPC's flow control.
	BufferBytes int
	// Cancel adds to the message that nobody waits for a sent request any more. Take calls it. It is
	// nil if the protocol cannot say so.
	Cancel func(id uint64)
	// Expired returns the errors for requests whose context has ended with the given error.
	Expired func(error) Errors
}

// Errors are the results of requests that fail.
type Errors struct {
	Sent   error // for a request that may have happened
	Unsent error // for a request that did not happen
}

// ErrFull means that a request was refused because of the limits. It did not happen.
var ErrFull = errors.New("too many requests are in flight")

// Mux multiplexes requests of type Q, with answers of type A. It is safe for concurrent use, except
// where a method says otherwise.
//
// Ids count from 1 and are never reused, so the queue is a range of ids, and a late answer cannot
// reach another caller.
//
// Invariants, under mu:
//   - open has the accepted requests without a result, and bytes is the sum of their sizes;
//   - taken <= last. The open requests up to taken were sent. The others are queued, and
//     counted in queued and queuedBytes;
//   - read <= written;
//   - once closed is set, no request is accepted.
type Mux[Q, A any] struct {
	cfg     Config[Q]
	sender  *Sender
	room    chan struct{} // capacity 1: a caller that waits for room should look again
	waiters sync.Pool     // of *waiter[Q, A]

	brief    bool        // Send must not block; belongs to the goroutine that runs Send
	received []result[A] // belongs to the goroutine that receives answers

	mu          sync.Mutex
	open        map[uint64]*entry[Q, A]
	bytes       int
	last, taken uint64
	queued      int
	queuedBytes int      // on the wire
	gathering   bool     // Deliver has woken several callers, and will send their next requests
	cancels     []uint64 // for Config.Cancel; no more than were open since the last Take
	// written is about how many bytes were sent in all. The other side has read the first "read" of them,
	// because it has answered the request that ends there.
	written, read int64
	closed        error
}

// entry is an open request.
type entry[Q, A any] struct {
	request Q
	size    int
	end     int64 // Mux.written after this request was taken
	caller  caller[A]
}

// caller gets the results of its requests.
type caller[A any] interface {
	tell(id uint64, answer A, err error)
}

// result is the outcome of a request, on its way to the caller.
type result[A any] struct {
	id     uint64
	answer A
	err    error
	caller caller[A] // nil if nobody waits for it
}

// New returns a Mux. Its owner must call [Mux.Run], and in the end [Mux.Close].
func New[Q, A any](cfg Config[Q]) *Mux[Q, A] {
	m := &Mux[Q, A]{cfg: cfg, room: make(chan struct{}, 1), open: map[uint64]*entry[Q, A]{}}
	m.sender = NewSender(func(byCaller bool) {
		m.brief = byCaller
		cfg.Send()
	})
	m.waiters.New = func() any { return &waiter[Q, A]{done: make(chan struct{}, 1)} }
	return m
}

// Len returns how many requests have no result yet, and how many of these were not sent.
func (m *Mux[Q, A]) Len() (open, queued int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.open), m.queued
}

// addLocked queues a request under the next id, or returns why it cannot.
func (m *Mux[Q, A]) addLocked(e *entry[Q, A]) error {
	if m.closed != nil {
		return m.closed
	}
	if len(m.open) >= m.cfg.RequestsMax || m.bytes > 0 && m.bytes+e.size > m.cfg.BytesMax {
		return ErrFull
	}
	if m.queued == 0 {
		m.taken = m.last // so that Take need not step over the requests that have failed in the queue
	}
	m.last++
	m.open[m.last] = e
	m.bytes += e.size
	m.queued++
	m.queuedBytes += e.wireBytes()
	return nil
}

// removeLocked ends an open request. Whoever removes a request must tell its caller.
func (m *Mux[Q, A]) removeLocked(id uint64, e *entry[Q, A]) caller[A] {
	delete(m.open, id)
	m.bytes -= e.size
	if id > m.taken {
		m.queued--
		m.queuedBytes -= e.wireBytes()
	}
	e.request = *new(Q)
	return e.caller
}

func (m *Mux[Q, A]) failLocked(id uint64, e *entry[Q, A], errs Errors) result[A] {
	r := result[A]{id: id, err: errs.Unsent, caller: m.removeLocked(id, e)}
	if id <= m.taken {
		r.err = errs.Sent
	}
	return r
}

// tell passes the results of removed requests to their callers. The lock must not be held, because
// each caller soon needs it for its next request.
func (m *Mux[Q, A]) tell(results []result[A]) {
	for i := range results {
		if r := &results[i]; r.caller != nil {
			r.caller.tell(r.id, r.answer, r.err)
		}
	}
	signal(m.room)
}

// Fail fails the open requests that "which" selects, oldest first. "which" runs under the lock. It is
// nil for all requests.
func (m *Mux[Q, A]) Fail(errs Errors, which func(request *Q, sent bool) bool) {
	var failed []result[A]
	m.mu.Lock()
	for id, e := range m.open {
		if which == nil || which(&e.request, id <= m.taken) {
			failed = append(failed, m.failLocked(id, e, errs))
		}
	}
	m.mu.Unlock()
	slices.SortFunc(failed, func(a, b result[A]) int { return cmp.Compare(a.id, b.id) })
	m.tell(failed)
}

// Close fails all open requests, and refuses later ones with errs.Unsent. Call it once.
func (m *Mux[Q, A]) Close(errs Errors) {
	m.mu.Lock()
	m.closed = errs.Unsent
	m.mu.Unlock()
	m.Fail(errs, nil)
}

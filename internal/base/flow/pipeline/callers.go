package pipeline

import (
	"context"
	"sync/atomic"
)

// Do sends a request and waits for its result. While the limits are reached, it waits for room. It
// returns ErrFull if ctx ends first.
func (m *Mux[Q, A]) Do(ctx context.Context, request Q) (A, error) {
	return m.do(ctx, &request, true)
}

// TryDo is like Do, but returns ErrFull at once.
func (m *Mux[Q, A]) TryDo(ctx context.Context, request Q) (A, error) {
	return m.do(ctx, &request, false)
}

// waiter is a caller that waits for one result.
type waiter[Q, A any] struct {
	entry  entry[Q, A]
	done   chan struct{} // capacity 1
	answer A
	err    error
}

func (w *waiter[Q, A]) tell(_ uint64, answer A, err error) {
	w.answer, w.err = answer, err
	w.done <- struct{}{}
}

func (m *Mux[Q, A]) do(ctx context.Context, request *Q, waitForRoom bool) (answer A, err error) {
	if err := ctx.Err(); err != nil {
		return answer, m.cfg.Expired(err).Unsent
	}
	w := m.waiters.Get().(*waiter[Q, A])
	w.entry.request, w.entry.caller = *request, w
	w.entry.size = m.cfg.Size(&w.entry.request)
	id, err := m.add(&w.entry)
	if waitForRoom && err == ErrFull {
		id, err = m.addWithRoom(ctx, &w.entry)
	}
	if err == nil {
		select {
		case <-w.done:
		case <-ctx.Done():
			m.expire(ctx, id, 1)
			<-w.done
		}
		answer, err = w.answer, w.err
	}
	*w = waiter[Q, A]{done: w.done}
	m.waiters.Put(w)
	return answer, err
}

func (m *Mux[Q, A]) add(e *entry[Q, A]) (id uint64, err error) {
	m.mu.Lock()
	err = m.addLocked(e)
	id = m.last
	if err != nil {
		m.mu.Unlock()
		return 0, err
	}
	m.unlockAndSend(1)
	return id, nil
}

// addWithRoom adds a request as soon as the limits allow it. A result wakes only one of the waiting
// callers, and each that is done wakes the next.
func (m *Mux[Q, A]) addWithRoom(ctx context.Context, e *entry[Q, A]) (uint64, error) {
	defer signal(m.room)
	for {
		select {
		case <-m.room:
		case <-ctx.Done():
			return 0, ErrFull
		}
		if id, err := m.add(e); err != ErrFull {
			return id, err
		}
	}
}

// Start sends n requests without waiting. The function "request" returns the i-th. Start returns how
// many it has accepted, from the first on, and why it has refused the rest.
//
// It calls done once for each accepted request, from any goroutine, perhaps before it returns. done
// must not block.
func (m *Mux[Q, A]) Start(ctx context.Context, n int, request func(i int) Q, done func(i int, answer A, err error)) (accepted int, err error) {
	if err := ctx.Err(); err != nil {
		return 0, m.cfg.Expired(err).Unsent
	}
	b := &batch[Q, A]{done: done}
	entries := b.only[:min(n, 1)]
	if n > 1 {
		entries = make([]entry[Q, A], n)
	}
	for i := range entries {
		e := &entries[i]
		e.request, e.caller = request(i), b
		e.size = m.cfg.Size(&e.request)
	}
	m.mu.Lock()
	b.first = m.last + 1
	for ; accepted < n; accepted++ {
		if err = m.addLocked(&entries[accepted]); err != nil {
			break
		}
	}
	b.open.Store(int64(accepted) + 1)
	m.unlockAndSend(accepted)
	clear(entries[accepted:])
	if count := accepted; count > 0 && ctx.Done() != nil {
		b.unwatch = context.AfterFunc(ctx, func() { m.expire(ctx, b.first, count) })
	}
	b.release()
	return accepted, err
}

// batch is one call of Start. The ids of its requests follow one another.
type batch[Q, A any] struct {
	first uint64
	done  func(i int, answer A, err error)
	only  [1]entry[Q, A] // saves an allocation for a batch of one
	// open is the number of requests without a result, plus 1 while Start runs. At 0, the context is no
	// longer watched.
	open    atomic.Int64
	unwatch func() bool
}

func (b *batch[Q, A]) tell(id uint64, answer A, err error) {
	b.done(int(id-b.first), answer, err)
	b.release()
}

func (b *batch[Q, A]) release() {
	if b.open.Add(-1) == 0 && b.unwatch != nil {
		b.unwatch()
	}
}

// expire fails those of n requests that are still open, because their context has ended.
func (m *Mux[Q, A]) expire(ctx context.Context, first uint64, n int) {
	errs := m.cfg.Expired(ctx.Err())
	var failed []result[A]
	m.mu.Lock()
	for id := first; id < first+uint64(n); id++ {
		e := m.open[id]
		if e == nil {
			continue
		}
		failed = append(failed, m.failLocked(id, e, errs))
		if id <= m.taken && m.cfg.Cancel != nil {
			m.cancels = append(m.cancels, id)
			m.Wake()
		}
	}
	m.mu.Unlock()
	m.tell(failed)
}

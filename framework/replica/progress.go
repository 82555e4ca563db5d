package replica

import (
	"context"
	"slices"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// appliedProgress is the newest position and command number that this replica has
// applied. Readers can wait for a later position or number.
type appliedProgress struct {
	mu       sync.Mutex
	at       engine.Position
	number   uint64
	time     int64
	history  engine.UUID
	begunAt  uint64        // the first number that this replica has published in the history
	former   []engine.UUID // the last histories that this replica has had before, since it was opened
	known    bool          // the replica has loaded its state, so number and history are its own
	moved    chan struct{} // closed when number or history change; nil while no subscriber waits
	byAt     waitList
	byNumber waitList
	ended    bool
	awaited  func() // called when a goroutine begins to wait
}

const formerMax = 16

// HasHad reports whether this replica remembers a history as one of its own that has ended.
func (g *Group) HasHad(history engine.UUID) bool {
	p := &g.a.progress
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Contains(p.former, history)
}

func (p *appliedProgress) init(history engine.UUID) { p.history = history }

func (p *appliedProgress) get() (at engine.Position, number uint64, time int64, history engine.UUID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.at, p.number, p.time, p.history
}

// set publishes progress. It ignores older positions, which occur during a replay.
func (p *appliedProgress) set(at engine.Position, number uint64, time int64, history engine.UUID) {
	p.mu.Lock()
	if at >= p.at {
		if history != p.history {
			p.begunAt, p.former = number, append(p.former[max(0, len(p.former)-formerMax+1):], p.history)
		}
		if p.moved != nil && (!p.known || number != p.number || history != p.history) {
			close(p.moved)
			p.moved = nil
		}
		p.known = true
		p.at, p.number, p.time, p.history = at, number, time, history
		p.byAt.release(uint64(at))
		p.byNumber.release(number)
	}
	p.mu.Unlock()
}

// watch returns the present state. If the function does not accept it, or the replica has no state
// yet, watch also returns a channel that is closed at the next change.
func (p *appliedProgress) watch(accepts func(service.Token) bool) (now service.Token, moved <-chan struct{}) {
	p.mu.Lock()
	now = service.Token{History: p.history, Number: p.number}
	if p.known && accepts(now) {
		p.mu.Unlock()
		return now, nil
	}
	if p.moved == nil {
		p.moved = make(chan struct{})
	}
	moved = p.moved
	p.mu.Unlock()
	p.awaited()
	return now, moved
}

// historyStart returns the present history, and the number after which this replica has executed
// its commands.
func (p *appliedProgress) historyStart() (history engine.UUID, after uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.history, p.begunAt
}

// isAwaited reports whether a goroutine waits for progress.
func (p *appliedProgress) isAwaited() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.byAt.waiting)+len(p.byNumber.waiting) > 0 || p.moved != nil
}

func (p *appliedProgress) position() engine.Position {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.at
}

func (p *appliedProgress) waitAt(ctx context.Context, at engine.Position) error {
	p.mu.Lock()
	if p.at >= at {
		p.mu.Unlock()
		return nil
	}
	return p.wait(ctx, &p.byAt, uint64(at))
}

func (p *appliedProgress) waitNumber(ctx context.Context, number uint64) error {
	p.mu.Lock()
	if p.number >= number {
		p.mu.Unlock()
		return nil
	}
	return p.wait(ctx, &p.byNumber, number)
}

// wait is called with mu held and releases it. It returns ErrStopped when the replica
// is closed.
func (p *appliedProgress) wait(ctx context.Context, l *waitList, value uint64) error {
	if p.ended {
		p.mu.Unlock()
		return engine.ErrStopped
	}
	w := &wait{value: value, ready: make(chan struct{})}
	l.waiting = append(l.waiting, w)
	p.mu.Unlock()
	p.awaited()
	select {
	case <-w.ready:
		return w.err
	case <-ctx.Done():
	}
	p.mu.Lock()
	l.remove(w)
	p.mu.Unlock()
	return ctx.Err()
}

// The method "end" makes all current and later waits return ErrStopped.
func (p *appliedProgress) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ended = true
	p.fail(engine.ErrStopped)
}

// The method "interrupt" makes the current waits return err.
func (p *appliedProgress) interrupt(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fail(err)
}

// fail makes the current waits return err. The caller holds mu.
func (p *appliedProgress) fail(err error) {
	for _, l := range []*waitList{&p.byAt, &p.byNumber} {
		for _, w := range l.waiting {
			w.err = err
			close(w.ready)
		}
		l.waiting = nil
	}
}

// waitList wakes goroutines that wait for a growing value.
type waitList struct{ waiting []*wait }

type wait struct {
	value uint64
	ready chan struct{}
	err   error // set before the channel "ready" is closed
}

func (l *waitList) release(value uint64) {
	kept := l.waiting[:0]
	for _, w := range l.waiting {
		if w.value <= value {
			close(w.ready)
		} else {
			kept = append(kept, w)
		}
	}
	clear(l.waiting[len(kept):])
	l.waiting = kept
}

func (l *waitList) remove(w *wait) {
	if i := slices.Index(l.waiting, w); i >= 0 {
		l.waiting = slices.Delete(l.waiting, i, i+1)
	}
}

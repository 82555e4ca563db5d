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
	mu      sync.Mutex
	at      engine.Position
	number  uint64
	time    int64
	history engine.UUID
	begunAt uint64        // the first number that this replica has published in the history
	former  []engine.UUID // the last histories that this replica has had before, since it was opened
	known   bool          // the replica has loaded its state, so number and history are its own
	moved   chan struct{} // closed when number or history change; nil while no subscriber waits
	waiting []*wait
	ended   bool
	awaited func() // called when a goroutine begins to wait
}

const formerMax = 16

// HasHad reports whether this replica remembers a history as one of its own that has ended.
func (g *Group) HasHad(history engine.UUID) bool {
	p := &g.a.progress
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Contains(p.former, history)
}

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
		p.waiting = slices.DeleteFunc(p.waiting, p.release)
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
	return len(p.waiting) > 0 || p.moved != nil
}

func (p *appliedProgress) position() engine.Position {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.at
}

func (p *appliedProgress) waitAt(ctx context.Context, at engine.Position) error {
	return p.await(ctx, at, 0)
}

func (p *appliedProgress) waitNumber(ctx context.Context, number uint64) error {
	return p.await(ctx, 0, number)
}

// A wait is a goroutine that waits for a position and a command number.
type wait struct {
	at     engine.Position
	number uint64
	ready  chan struct{}
	err    error // set before the channel "ready" is closed
}

// reached must be called with mu held.
func (p *appliedProgress) reached(at engine.Position, number uint64) bool {
	return p.at >= at && p.number >= number
}

// release ends a wait if it is over, and reports whether it is. The caller holds mu.
func (p *appliedProgress) release(w *wait) bool {
	over := p.reached(w.at, w.number)
	if over {
		close(w.ready)
	}
	return over
}

// await returns ErrStopped when the replica is closed.
func (p *appliedProgress) await(ctx context.Context, at engine.Position, number uint64) error {
	p.mu.Lock()
	if p.reached(at, number) {
		p.mu.Unlock()
		return nil
	}
	if p.ended {
		p.mu.Unlock()
		return engine.ErrStopped
	}
	w := &wait{at: at, number: number, ready: make(chan struct{})}
	p.waiting = append(p.waiting, w)
	p.mu.Unlock()
	p.awaited()
	select {
	case <-w.ready:
		return w.err
	case <-ctx.Done():
	}
	p.mu.Lock()
	p.waiting = slices.DeleteFunc(p.waiting, func(other *wait) bool { return other == w })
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
	for _, w := range p.waiting {
		w.err = err
		close(w.ready)
	}
	p.waiting = nil
}

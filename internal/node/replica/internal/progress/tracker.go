package progress

import (
	"context"
	"slices"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A Tracker has the newest position and command number that a replica has applied. It is safe for concurrent use.
type Tracker struct {
	mu            sync.Mutex
	at            engine.Position
	number        uint64
	time          int64
	history       engine.UUID
	begunAt       uint64        // the first number that this replica has published in the history
	pastHistories []engine.UUID // the last histories that this replica has had before, since it was opened
	known         bool          // the replica has loaded its state, so number and history are its own
	moved         chan struct{} // closed when number or history change; nil while no subscriber waits
	waiting       []*wait
	ended         bool
	onWait        func() // called when a goroutine begins to wait
}

const pastHistoriesMax = 16

// New returns a tracker at the start of a history. It calls onWait whenever a goroutine begins to wait.
func New(history engine.UUID, onWait func()) *Tracker {
	return &Tracker{history: history, onWait: onWait}
}

// HasHad reports whether a history is one of this replica's that has ended.
func (t *Tracker) HasHad(history engine.UUID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Contains(t.pastHistories, history)
}

// NoteWait is called by a goroutine that begins to wait for the applier in another way, such as for an event.
func (t *Tracker) NoteWait() { t.onWait() }

// Get returns the position, the last command's number, the group's time and the history, as of one moment.
func (t *Tracker) Get() (at engine.Position, number uint64, time int64, history engine.UUID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.at, t.number, t.time, t.history
}

// Set publishes progress. It ignores older positions, which occur during a replay.
func (t *Tracker) Set(at engine.Position, number uint64, time int64, history engine.UUID) {
	t.mu.Lock()
	if at >= t.at {
		if history != t.history {
			t.begunAt, t.pastHistories = number, append(t.pastHistories[max(0, len(t.pastHistories)-pastHistoriesMax+1):], t.history)
		}
		if t.moved != nil && (!t.known || number != t.number || history != t.history) {
			close(t.moved)
			t.moved = nil
		}
		t.known = true
		t.at, t.number, t.time, t.history = at, number, time, history
		t.waiting = slices.DeleteFunc(t.waiting, t.release)
	}
	t.mu.Unlock()
}

// Watch returns the present state. If the function does not accept it, or the replica has no state
// yet, watch also returns a channel that is closed at the next change.
func (t *Tracker) Watch(accepts func(service.Token) bool) (now service.Token, moved <-chan struct{}) {
	t.mu.Lock()
	now = service.Token{History: t.history, Number: t.number}
	if t.known && accepts(now) {
		t.mu.Unlock()
		return now, nil
	}
	if t.moved == nil {
		t.moved = make(chan struct{})
	}
	moved = t.moved
	t.mu.Unlock()
	t.onWait()
	return now, moved
}

// HistoryStart returns the present history, and the number after which this replica has executed
// its commands.
func (t *Tracker) HistoryStart() (history engine.UUID, after uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.history, t.begunAt
}

// IsAwaited reports whether a goroutine waits for progress.
func (t *Tracker) IsAwaited() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.waiting) > 0 || t.moved != nil
}

// Position returns the newest position that was applied.
func (t *Tracker) Position() engine.Position {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.at
}

// WaitAt waits until a position is applied. It returns engine.ErrStopped when the replica is closed.
func (t *Tracker) WaitAt(ctx context.Context, at engine.Position) error {
	return t.await(ctx, at, 0)
}

// WaitNumber is WaitAt for a command number.
func (t *Tracker) WaitNumber(ctx context.Context, number uint64) error {
	return t.await(ctx, 0, number)
}

// A wait is a goroutine that waits for a position and a command number.
type wait struct {
	at     engine.Position
	number uint64
	ready  chan struct{}
	err    error // set before the channel "ready" is closed
}

// reached must be called with mu held.
func (t *Tracker) reached(at engine.Position, number uint64) bool {
	return t.at >= at && t.number >= number
}

// release ends a wait if it is over, and reports whether it is. The caller holds mu.
func (t *Tracker) release(w *wait) bool {
	over := t.reached(w.at, w.number)
	if over {
		close(w.ready)
	}
	return over
}

// await returns ErrStopped when the replica is closed.
func (t *Tracker) await(ctx context.Context, at engine.Position, number uint64) error {
	t.mu.Lock()
	if t.reached(at, number) {
		t.mu.Unlock()
		return nil
	}
	if t.ended {
		t.mu.Unlock()
		return engine.ErrStopped
	}
	w := &wait{at: at, number: number, ready: make(chan struct{})}
	t.waiting = append(t.waiting, w)
	t.mu.Unlock()
	t.onWait()
	select {
	case <-w.ready:
		return w.err
	case <-ctx.Done():
	}
	t.mu.Lock()
	t.waiting = slices.DeleteFunc(t.waiting, func(other *wait) bool { return other == w })
	t.mu.Unlock()
	return ctx.Err()
}

// End makes all current and later waits return ErrStopped.
func (t *Tracker) End() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ended = true
	t.fail(engine.ErrStopped)
}

// Interrupt makes the current waits return err.
func (t *Tracker) Interrupt(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.fail(err)
}

// fail makes the current waits return err. The caller holds mu.
func (t *Tracker) fail(err error) {
	for _, w := range t.waiting {
		w.err = err
		close(w.ready)
	}
	t.waiting = nil
}

// PresentEvent returns a position up to which all events have been published.
func (t *Tracker) PresentEvent() service.EventPosition {
	at, number, _, history := t.Get()
	return service.EventPosition{History: history, Number: number, Tick: at, Count: service.AllOutputs}
}

// Waits describes who waits, for tests that must not go on before that.
type Waits struct {
	ForPosition, ForNumber int
	IsWatched              bool
}

// Waits returns who waits now.
func (t *Tracker) Waits() Waits {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := Waits{IsWatched: t.moved != nil}
	for _, w := range t.waiting {
		if w.number > 0 {
			all.ForNumber++
		} else {
			all.ForPosition++
		}
	}
	return all
}

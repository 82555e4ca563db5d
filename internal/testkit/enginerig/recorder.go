package enginerig

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// Recorder is an engine.Host that records all calls of one engine, from its start to
// its end. It fails the test if the calls are out of order.
type Recorder struct {
	t     testing.TB
	mu    sync.Mutex
	told  Told
	moved chan struct{}
}

// Told holds the calls that a Recorder has received so far.
type Told struct {
	Entries  []engine.Entry // announced, in order
	Through  engine.Position
	Installs []engine.Position
	Outcomes map[uint64]engine.Outcome // outcomes by the Ref of their proposal
}

// NewRecorder returns an empty recorder.
func NewRecorder(t testing.TB) *Recorder {
	return &Recorder{t: t, told: Told{Outcomes: map[uint64]engine.Outcome{}}, moved: make(chan struct{})}
}

func (h *Recorder) notify() {
	close(h.moved)
	h.moved = make(chan struct{})
}

// Announce implements engine.Host.
func (h *Recorder) Announce(entries []engine.Entry, through engine.Position) {
	h.mu.Lock()
	defer h.mu.Unlock()
	at := h.told.Through
	if through <= at {
		h.t.Errorf("announced through %d after %d", through, at)
	}
	for _, e := range entries {
		if e.Position <= at || e.Position > through {
			h.t.Errorf("announced position %d after %d with through %d", e.Position, at, through)
		}
		at = e.Position
	}
	h.told.Entries = append(h.told.Entries, entries...)
	h.told.Through = through
	h.notify()
}

// Install implements engine.Host.
func (h *Recorder) Install(at engine.Position) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if at <= h.told.Through {
		h.t.Errorf("install at %d after %d", at, h.told.Through)
	}
	h.told.Installs = append(h.told.Installs, at)
	h.told.Through = at
	h.notify()
}

// Resolve implements engine.Host.
func (h *Recorder) Resolve(outcomes []engine.Outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, o := range outcomes {
		if was, twice := h.told.Outcomes[o.Ref]; twice {
			h.t.Errorf("proposal %d has a second outcome: %v, then %v", o.Ref, was, o)
		}
		h.told.Outcomes[o.Ref] = o
	}
	h.notify()
}

// Told returns a copy of all calls so far.
func (h *Recorder) Told() Told {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := h.told
	now.Entries, now.Installs, now.Outcomes = slices.Clip(now.Entries), slices.Clip(now.Installs), maps.Clone(now.Outcomes)
	return now
}

// Through returns the last position that was announced or installed.
func (h *Recorder) Through() engine.Position {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.told.Through
}

// Installs returns the positions of all Install calls.
func (h *Recorder) Installs() []engine.Position {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clip(h.told.Installs)
}

// Data returns the data of the announced entries.
func (h *Recorder) Data() (out []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, e := range h.told.Entries {
		out = append(out, string(e.Data))
	}
	return out
}

// Outcome returns the outcome of a proposal, or false if there is none yet.
func (h *Recorder) Outcome(ref uint64) (engine.Outcome, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	o, ok := h.told.Outcomes[ref]
	return o, ok
}

// Until waits until f returns true. It calls f after each call from the engine.
func (h *Recorder) Until(what string, f func() bool) {
	h.t.Helper()
	for limit := time.After(Within); ; {
		h.mu.Lock()
		moved := h.moved
		h.mu.Unlock()
		if f() {
			return
		}
		select {
		case <-moved:
		case <-limit:
			h.t.Fatalf("not within %s: %s (through %d)", Within, what, h.Through())
		}
	}
}

// UntilThrough waits until the entries up to a position are announced or installed.
func (h *Recorder) UntilThrough(p engine.Position) {
	h.t.Helper()
	h.Until(fmt.Sprintf("announced through %d", p), func() bool { return h.Through() >= p })
}

package fsmhandle

import (
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
)

// call is the call into the state machine that is in progress.
type call struct {
	health.Call
	loads bool // see life.Call
	fired int  // likewise
}

func (c call) isOpen() bool { return !c.Began.IsZero() }

// measure returns what the state machine's life needs to know of the call.
func (c call) measure(stallAfter time.Duration) life.Call {
	if !c.isOpen() {
		return life.Call{}
	}
	lasted := time.Since(c.Began)
	return life.Call{Lasted: lasted, Slow: lasted >= stallAfter, Hangs: lasted >= poison.Patience, Loads: c.loads, Fired: c.fired}
}

// BeginCall is called before a call into the state machine. For the position, see health.Call.
func (h *Handle) BeginCall(now time.Time, through engine.Position) {
	h.mu.Lock()
	h.busy = call{Call: health.Call{Began: now, Through: through}}
	h.mu.Unlock()
}

// BeginLoad is BeginCall for the restore at a position.
func (h *Handle) BeginLoad(at engine.Position) {
	h.mu.Lock()
	h.busy = call{Call: health.Call{Began: time.Now(), Through: at}, loads: true}
	h.mu.Unlock()
}

// AddFired gets what the state machine tells fsm.TimersFired.
func (h *Handle) AddFired(n int) {
	h.mu.Lock()
	h.busy.fired += n
	h.mu.Unlock()
}

// EndCall is called when the call has returned.
func (h *Handle) EndCall() {
	h.mu.Lock()
	h.busy = call{}
	if h.callEnded != nil {
		close(h.callEnded)
		h.callEnded = nil
	}
	h.mu.Unlock()
}

// EndOfCall returns a channel that is closed when the current call into the state machine ends, or nil without one.
func (h *Handle) EndOfCall() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.busy.isOpen() && h.callEnded == nil {
		h.callEnded = make(chan struct{})
	}
	return h.callEnded
}

// HealthyCall returns the current call, if there is one and nothing else is wrong with the state machine.
func (h *Handle) HealthyCall() (_ health.Call, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.busy.Call, h.busy.isOpen() && h.life.Load().IsSound()
}

// BusyFor is how long the current call into the state machine has lasted, 0 without one.
func (h *Handle) BusyFor() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.busy.isOpen() {
		return 0
	}
	return time.Since(h.busy.Began)
}

// LifeAndCall returns the state machine's life and its present call, as they are at one moment.
func (h *Handle) LifeAndCall(stallAfter time.Duration) (*life.State, life.Call) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.life.Load(), h.busy.measure(stallAfter)
}

// IsHealthy is life.State.IsHealthy with the current call, which is slow if it has lasted for stallAfter.
func (h *Handle) IsHealthy(stallAfter time.Duration) bool {
	l, c := h.LifeAndCall(stallAfter)
	return l.IsHealthy(c)
}

// MayLead is like IsHealthy, for life.State.MayLead.
func (h *Handle) MayLead(stallAfter time.Duration) bool {
	l, c := h.LifeAndCall(stallAfter)
	return l.MayLead(c)
}

// IsFailing is like IsHealthy, for life.State.IsFailing.
func (h *Handle) IsFailing(stallAfter time.Duration) bool {
	l, c := h.LifeAndCall(stallAfter)
	return l.IsFailing(c)
}

// NoteChange is called before the state machine gets a command, a tick or another state at a position. Other entries of
// the log leave its state as it is. Only the applier's goroutine may call it.
func (h *Handle) NoteChange(at engine.Position) {
	h.changedAt.Store(max(uint64(at), h.changedAt.Load()))
}

// ChangedAt returns the highest position that NoteChange has got.
func (h *Handle) ChangedAt() engine.Position { return engine.Position(h.changedAt.Load()) }

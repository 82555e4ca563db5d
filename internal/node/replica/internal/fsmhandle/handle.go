package fsmhandle

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/pauses"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// A Handle is the part of a replica's state machine that any goroutine may use. It is safe for concurrent use.
type Handle struct {
	// Pauses records when commands had to wait, and why.
	Pauses pauses.History

	mu sync.Mutex
	// life is read without the lock. It changes only under it, so "current" is set whenever the life is serving.
	life      atomic.Pointer[life.State]
	nextLife  chan struct{} // closed at the next change of the life; nil unless a read waits for that
	current   *Ref
	opened    fsm.Opened
	active    statefile.ActiveMachine // the newest state machine that was allowed to serve queries
	busy      call                    // the zero value between calls
	callEnded chan struct{}           // closed when the current call ends; nil unless a query waits for that

	changedAt atomic.Uint64                           // see NoteChange
	restoring atomic.Pointer[statefile.PayloadReader] // nil unless a snapshot is being restored
}

// New returns a handle without a state machine, in a given state of its life.
func New(l *life.State) *Handle {
	h := new(Handle)
	h.life.Store(l)
	return h
}

// Life returns the present state of the state machine's life. It takes no lock.
func (h *Handle) Life() *life.State { return h.life.Load() }

// changeLocked is the only place where the life changes.
func (h *Handle) changeLocked(next *life.State) {
	h.life.Store(next)
	if p := next.Phase(); p == life.Running || p == life.Halted {
		h.Pauses.End(service.PauseRestart)
	} else {
		h.Pauses.Begin(service.PauseRestart)
	}
	if h.nextLife != nil {
		close(h.nextLife)
		h.nextLife = nil
	}
}

// On passes an event to the state machine's life.
func (h *Handle) On(e life.Event) { h.OnBecause(e, nil) }

// OnBecause is On for an event that needs a cause.
func (h *Handle) OnBecause(e life.Event, cause error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.onLocked(e, cause)
}

func (h *Handle) onLocked(e life.Event, cause error) {
	h.changeLocked(h.life.Load().On(e, cause, time.Now()))
}

// SetQuarantined closes the gate with the given reason. An empty reason opens it again.
func (h *Handle) SetQuarantined(why string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.changeLocked(h.life.Load().WithQuarantine(why))
}

// SetReplay publishes what the audit of a new build has found, or nil.
func (h *Handle) SetReplay(found *service.Replay) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.changeLocked(h.life.Load().WithReplay(found))
}

// SetHalt publishes the command before which the state machine is halted, or nil.
func (h *Handle) SetHalt(halt *life.Halt) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.changeLocked(h.life.Load().WithHalt(halt))
}

// AwaitLoaded waits while life.State.IsLoading is true.
func (h *Handle) AwaitLoaded(ctx context.Context) error {
	for changed := h.WhileLoading(); changed != nil; changed = h.WhileLoading() {
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// WhileLoading returns a channel that is closed at the next change of the life, or nil unless the state machine is loading.
func (h *Handle) WhileLoading() <-chan struct{} {
	return h.changeIf(func() bool { return h.life.Load().IsLoading() })
}

// changeIf returns a channel that is closed at the next change of the life, or nil unless a condition holds under the lock.
func (h *Handle) changeIf(holds func() bool) <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !holds() {
		return nil
	}
	if h.nextLife == nil {
		h.nextLife = make(chan struct{})
	}
	return h.nextLife
}

// Attach stores a new state machine, when the last one has been detached. Queries reach it only after Serve.
func (h *Handle) Attach(m fsm.Machine) {
	h.mu.Lock()
	h.current = &Ref{Machine: m}
	h.mu.Unlock()
}

// Serve lets queries through to the attached state machine.
func (h *Handle) Serve(o fsm.Opened, runs statefile.ActiveMachine) {
	h.mu.Lock()
	h.opened, h.active = o, runs
	if h.current != nil {
		h.current.isSQL.Store(o.Capabilities.SQL)
		h.onLocked(life.Served, nil)
	}
	h.mu.Unlock()
}

// Detach returns the state machine for the caller to close, nil if another caller was first.
func (h *Handle) Detach() *Ref {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.current
	h.current, h.opened = nil, WithoutFuncs(h.opened)
	h.onLocked(life.Withdrawn, nil)
	return r
}

// WithoutFuncs returns what may be kept of a closed state machine's description. Its functions would keep the
// state machine's state in memory.
func WithoutFuncs(o fsm.Opened) fsm.Opened {
	return fsm.Opened{Name: o.Name, Version: o.Version, Capabilities: o.Capabilities, Host: o.Host, Lost: o.Lost, Process: o.Process}
}

// Replace attaches a new state machine that is ready for queries. It returns the old one, which the caller must close,
// or nil if another goroutine has detached it. The caller must then call Serve, which records the new name.
func (h *Handle) Replace(m fsm.Machine, o fsm.Opened) *Ref {
	h.mu.Lock()
	defer h.mu.Unlock()
	old := h.current
	h.current, h.opened = &Ref{Machine: m}, o
	h.current.isSQL.Store(o.Capabilities.SQL)
	h.onLocked(life.Served, nil)
	return old
}

// Announce names the state machine of a revert before it serves. So no status pairs the new history with the old name.
func (h *Handle) Announce(o fsm.Opened, runs statefile.ActiveMachine) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.opened, h.active = o, runs
}

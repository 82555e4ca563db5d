package fsmhandle

import (
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// A Ref counts the queries on a state machine that has not been closed yet. Whoever detaches it must close it.
type Ref struct {
	fsm.Machine
	isSQL      atomic.Bool
	tainted    atomic.Bool
	superseded atomic.Bool

	// Handle.mu guards these.
	queries int
	idle    chan struct{} // closed when queries falls to 0; nil unless a goroutine waits for that
}

// IsSQL reports whether the state machine is a database, whose queries can take disk space.
func (r *Ref) IsSQL() bool { return r.isSQL.Load() }

// IsTainted reports whether the state may have effects of a command that is being skipped.
func (r *Ref) IsTainted() bool { return r.tainted.Load() }

// IsSuperseded reports whether another version may have changed the state machine's files, in an upgrade in place.
func (r *Ref) IsSuperseded() bool { return r.superseded.Load() }

// Acquire returns the state machine to query, or an error that says why there is none. The
// caller must release the state machine.
func (h *Handle) Acquire() (*Ref, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.life.Load().Refusal(life.Query); err != nil {
		return nil, err
	}
	h.current.queries++
	return h.current, nil
}

// Release ends a query that began with Acquire.
func (h *Handle) Release(r *Ref) {
	h.mu.Lock()
	r.queries--
	if r.queries == 0 && r.idle != nil {
		close(r.idle)
		r.idle = nil
	}
	h.mu.Unlock()
}

// SelectOf returns the Select of a state machine that was acquired, which may be nil, unless another has replaced it since.
func (h *Handle) SelectOf(r *Ref) (_ fsm.Select, replaced bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.opened.Select, h.current != r
}

// Quiesce waits up to QueryGrace until the queries on a detached state machine have ended. This
// is needed because an accepted query may not have reached the state machine yet, and must not
// reach it after Close.
func (h *Handle) Quiesce(r *Ref) {
	h.mu.Lock()
	if r.queries == 0 {
		h.mu.Unlock()
		return
	}
	idle := make(chan struct{})
	r.idle = idle
	h.mu.Unlock()
	t := time.NewTimer(QueryGrace)
	defer t.Stop()
	select {
	case <-idle:
	case <-t.C: // the query hangs, so it has certainly reached the state machine
	}
}

// QueryGrace is how long a state machine that is being replaced waits for its queries.
const QueryGrace = time.Second

// BeginSkip takes the state machine out of service, and voids the query results that were not returned yet.
func (h *Handle) BeginSkip(why error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.current != nil {
		h.current.tainted.Store(true)
	}
	h.onLocked(life.SkipBegan, why)
}

// Supersede voids the query results that were not returned yet, because the files are about to change.
func (h *Handle) Supersede() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.current != nil {
		h.current.superseded.Store(true)
	}
}

// WhileCurrent returns a channel that is closed at the next change of the life, or nil if r was replaced or detached.
func (h *Handle) WhileCurrent(r *Ref) <-chan struct{} {
	return h.changeIf(func() bool { return h.current == r })
}

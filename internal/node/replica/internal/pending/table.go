package pending

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// A Table holds the waiters. Each gets a number, its ref, which travels with its entry through the log. The waiters are in
// a ring that is indexed by ref, so no map is needed. It is safe for concurrent use.
//
// Invariants:
//   - The waiter of ref is in slots[ref mod len(slots)].
//   - "count" is the number of waiters, and "bytes" is the total size of their entries.
//   - len(slots) >= count; slots grows when many callers wait.
type Table struct {
	mu    sync.Mutex
	slots []Waiter // the length is a power of two
	last  uint64   // the newest ref given
	count int
	bytes int

	countMax, bytesMax int
	// measured is the number of waiters whose field Times is set.
	measured atomic.Int64
	idle     chan struct{} // closed when count falls to 0; nil unless a goroutine waits for that
}

// A Waiter is one command whose caller waits for the result.
type Waiter struct {
	ref    uint64 // 0: the slot is free
	Caller *Call
	Index  int // of the command in its call
	bytes  int
	Began  time.Duration // when the command was proposed, counted from the opening of the replica
	Times  *Times        // nil unless the caller has asked how long the stages of the command take
}

// Times are the times from which the stages of a measured command are computed.
type Times struct{ proposed, committed time.Time }

// TimesOf returns Waiter.Times for a command that is proposed now.
func TimesOf(c *service.Command) *Times {
	if !c.Measure {
		return nil
	}
	return &Times{proposed: time.Now()}
}

const slotsMin = 64

// New returns a table for so many waiters, whose entries may have so many bytes.
func New(countMax, bytesMax int) *Table {
	return &Table{slots: make([]Waiter, slotsMin), countMax: countMax, bytesMax: bytesMax}
}

// Lock lets a caller add or take the waiters of a whole batch with one lock.
func (t *Table) Lock() { t.mu.Lock() }

// Unlock ends Lock.
func (t *Table) Unlock() { t.mu.Unlock() }

// AddLocked registers a waiter and returns its ref, or 0 if the table is full. The caller has called Lock.
func (t *Table) AddLocked(caller *Call, index, bytes int, began time.Duration, times *Times) uint64 {
	reserve := 0
	switch caller.Control {
	case codec.ControlConsumer: // a flood of commands must not keep their events from being acknowledged
		reserve = service.ConsumersMax
	case codec.ControlUpgradeOutcome: // all other entries wait for this one
		reserve = service.ConsumersMax + 1
	}
	if t.count >= t.countMax+reserve || t.bytes+bytes > t.bytesMax+reserve*service.ControlBytesMax {
		return 0
	}
	if times != nil {
		t.measured.Add(1)
	}
	for {
		t.last++
		s := t.slot(t.last)
		if s.ref == 0 {
			s.ref, s.Caller, s.Index, s.bytes, s.Began, s.Times = t.last, caller, index, bytes, began, times
			t.count++
			t.bytes += bytes
			return t.last
		}
		// The slot still has a caller from an earlier round of the ring: try the next
		// slot. If many callers wait, grow.
		if t.count > len(t.slots)/2 {
			t.grow()
		}
	}
}

// slot returns where the waiter of ref belongs. The caller holds mu.
func (t *Table) slot(ref uint64) *Waiter { return &t.slots[ref&uint64(len(t.slots)-1)] }

// grow doubles the slots. No two waiters collide in the larger ring, because they had
// different slots in the smaller one.
func (t *Table) grow() {
	old := t.slots
	t.slots = make([]Waiter, 2*len(old))
	for _, w := range old {
		if w.ref != 0 {
			*t.slot(w.ref) = w
		}
	}
}

// Take removes the waiter of ref. It returns false if the waiter was removed before.
func (t *Table) Take(ref uint64) (Waiter, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.TakeLocked(ref)
}

// Complete removes the waiter of ref and completes it, unless it was removed before.
func (t *Table) Complete(ref uint64, r service.Receipt, err error) {
	if w, ok := t.Take(ref); ok {
		w.Caller.Complete(w.Index, r, err)
	}
}

// TakeLocked is Take for a caller that has called Lock.
func (t *Table) TakeLocked(ref uint64) (Waiter, bool) {
	s := t.slot(ref)
	if ref == 0 || s.ref != ref {
		return Waiter{}, false
	}
	w := *s
	*s = Waiter{}
	if w.Times != nil {
		t.measured.Add(-1)
	}
	t.count--
	t.bytes -= w.bytes
	if t.count == 0 && t.idle != nil {
		close(t.idle)
		t.idle = nil
	}
	return w, true
}

// KeepAwaited removes the proposals whose waiters are gone.
func (t *Table) KeepAwaited(batch []engine.Proposal) []engine.Proposal {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(batch, func(x engine.Proposal) bool { return t.slot(x.Ref).ref != x.Ref })
}

// Drained returns a channel that is closed once nobody waits.
func (t *Table) Drained() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.count == 0 {
		none := make(chan struct{})
		close(none)
		return none
	}
	if t.idle == nil {
		t.idle = make(chan struct{})
	}
	return t.idle
}

// HasCommands reports whether a waiter is for a command, and not for a control entry.
func (t *Table) HasCommands() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(t.slots, func(w Waiter) bool { return w.ref != 0 && w.Caller.Control == 0 })
}

// FailAll completes all waiters with an error.
func (t *Table) FailAll(err error) { t.FailUnless(err, func(*Call) bool { return false }) }

// FailUnless fails all waiters but those whose call is spared.
func (t *Table) FailUnless(err error, spared func(*Call) bool) {
	t.mu.Lock()
	var out []Waiter
	for i := range t.slots {
		if ref := t.slots[i].ref; ref != 0 && !spared(t.slots[i].Caller) {
			w, _ := t.TakeLocked(ref)
			out = append(out, w)
		}
	}
	t.mu.Unlock()
	for _, w := range out {
		w.Caller.Complete(w.Index, service.Receipt{}, err)
	}
}

// Len returns the number of waiters.
func (t *Table) Len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.count
}

// NoteCommitted records when measured commands were committed.
func (t *Table) NoteCommitted(outcomes []engine.Outcome) {
	if t.measured.Load() == 0 {
		return
	}
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range outcomes {
		s := t.slot(outcomes[i].Ref)
		if outcomes[i].Err == nil && s.ref == outcomes[i].Ref && s.Times != nil {
			s.Times.committed = now
		}
	}
}

// Stages returns how long the stages of a command took. It gets the start and the duration of the command's batch.
func (t *Times) Stages(began time.Time, took time.Duration) service.Stages {
	committed := t.committed
	if began.IsZero() { // the state machine did not have to execute the batch
		began = time.Now()
	}
	if committed.IsZero() || committed.After(began) { // the engine may report the outcome after the execution has begun
		committed = began
	}
	return service.Stages{Replicating: max(0, committed.Sub(t.proposed)), Waiting: began.Sub(committed), Executing: took}
}

// Verify returns the first invariant that does not hold.
func (t *Table) Verify() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	count, bytes := 0, 0
	for i := range t.slots {
		w := &t.slots[i]
		if w.ref == 0 {
			continue
		}
		if t.slot(w.ref) != w || w.ref > t.last {
			return errors.New("a waiter is not in the slot of its ref")
		}
		count, bytes = count+1, bytes+w.bytes
	}
	if count != t.count || bytes != t.bytes {
		return errors.New("the waiters are miscounted")
	}
	return nil
}

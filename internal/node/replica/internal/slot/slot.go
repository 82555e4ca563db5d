// Package slot is a lock that can be given up waiting for, and that knows who holds it and since when.
//
// A replica has one, for the state that is being written. The package knows nothing of states: snapshot_slot.go in
// package replica says who may take the slot, and what for.
package slot

import (
	"sync/atomic"
	"time"
)

// A Slot has at most one holder. Those who wait get it in their order. It is safe for concurrent use.
type Slot struct {
	token  chan struct{}        // full while the slot is taken
	holder atomic.Pointer[Hold] // set only while the token is in place
}

// A Hold is one use of a Slot.
type Hold struct {
	For   string
	Since time.Time
	slot  *Slot
}

// New returns a slot that is free.
func New() *Slot { return &Slot{token: make(chan struct{}, 1)} }

// Take waits for the slot. It returns nil if it has received from one of the channels instead, which may be nil.
func (s *Slot) Take(purpose string, giveUp, orElse <-chan struct{}) *Hold {
	select {
	case s.token <- struct{}{}:
		return s.hold(purpose)
	case <-giveUp:
	case <-orElse:
	}
	return nil
}

// TryTake returns nil if the slot is taken.
func (s *Slot) TryTake(purpose string) *Hold {
	select {
	case s.token <- struct{}{}:
		return s.hold(purpose)
	default:
		return nil
	}
}

func (s *Slot) hold(purpose string) *Hold {
	h := &Hold{For: purpose, Since: time.Now(), slot: s}
	s.holder.Store(h)
	return h
}

// Release frees the slot. Any goroutine may call it, once.
func (h *Hold) Release() {
	if !h.slot.holder.CompareAndSwap(h, nil) {
		panic("slot: the hold for " + h.For + " is released twice")
	}
	<-h.slot.token
}

// IsTaken reports whether Take would wait.
func (s *Slot) IsTaken() bool { return len(s.token) > 0 }

// Holder returns the present hold, or nil. The caller must not release it.
func (s *Slot) Holder() *Hold { return s.holder.Load() }

// Close waits until the slot is free, and keeps it for ever, without a holder.
func (s *Slot) Close() { s.token <- struct{}{} }

package replica

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/service"
)

// pending holds the waiters: the callers that wait for their commands. Each waiter gets a
// number, its ref. The waiters are in a ring that is indexed by ref, so that no map is
// needed. Each waiter is removed exactly once: the applier completes it, the engine fails
// it, or its caller abandons it.
//
// Invariants:
//   - The waiter of ref is in slots[ref mod len(slots)].
//   - The field "count" is the number of waiters, and "bytes" is the total size of their entries.
//   - len(slots) >= count; slots grows when many callers wait.
type pending struct {
	mu    sync.Mutex
	slots []waiter // the length is a power of two
	last  uint64   // the newest ref given
	count int
	bytes int
	limit QueueLimits
	// measured is the number of waiters whose field "times" is set.
	measured atomic.Int64
	idle     chan struct{} // closed when count falls to 0; nil unless a goroutine waits for that
}

type waiter struct {
	ref    uint64 // 0: the slot is free
	caller *call
	index  int
	bytes  int
	began  time.Duration // when the command was proposed, counted from shared.openedAt
	times  *commandTimes // nil unless the caller has asked how long the stages of the command take
}

// commandTimes are the times from which the stages of a measured command are computed.
type commandTimes struct{ proposed, committed time.Time }

// timesOf returns the value of waiter.times for a command that is proposed now.
func timesOf(c *service.Command) *commandTimes {
	if !c.Measure {
		return nil
	}
	return &commandTimes{proposed: time.Now()}
}

const slotsMin = 64

func newPending(l QueueLimits) *pending {
	return &pending{slots: make([]waiter, slotsMin), limit: l}
}

// addLocked registers a waiter and returns its ref, 0 when the queue is full.
func (p *pending) addLocked(caller *call, index, bytes int, began time.Duration, times *commandTimes) uint64 {
	reserve := 0
	if caller.control == codec.ControlConsumer { // a flood of commands must not keep their events from being acknowledged
		reserve = service.ConsumersMax
	}
	if p.count >= p.limit.Proposals+reserve || p.bytes+bytes > p.limit.ProposalBytes+reserve*service.ControlBytesMax {
		return 0
	}
	if times != nil {
		p.measured.Add(1)
	}
	for {
		p.last++
		s := p.slot(p.last)
		if s.ref == 0 {
			s.ref, s.caller, s.index, s.bytes, s.began, s.times = p.last, caller, index, bytes, began, times
			p.count++
			p.bytes += bytes
			return p.last
		}
		// The slot still has a caller from an earlier round of the ring: try the next
		// slot. If many callers wait, grow.
		if p.count > len(p.slots)/2 {
			p.grow()
		}
	}
}

// slot returns where the waiter of ref belongs. The caller holds mu.
func (p *pending) slot(ref uint64) *waiter { return &p.slots[ref&uint64(len(p.slots)-1)] }

// grow doubles the slots. No two waiters collide in the larger ring, because they had
// different slots in the smaller one.
func (p *pending) grow() {
	old := p.slots
	p.slots = make([]waiter, 2*len(old))
	for _, w := range old {
		if w.ref != 0 {
			*p.slot(w.ref) = w
		}
	}
}

// take removes the waiter of ref. It returns false if the waiter was removed before.
func (p *pending) take(ref uint64) (waiter, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.takeLocked(ref)
}

// answer removes the waiter of ref and completes it, unless it was removed before.
func (p *pending) answer(ref uint64, r service.Receipt, err error) {
	if w, ok := p.take(ref); ok {
		w.caller.complete(w.index, r, err)
	}
}

// takeAll removes the waiters of the given steps' commands, and stores each in its step. If a
// waiter was removed before, its step gets a zero waiter.
func (p *pending) takeAll(steps []step) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range steps {
		steps[i].waiter, _ = p.takeLocked(steps[i].ref)
	}
}

func (p *pending) takeLocked(ref uint64) (waiter, bool) {
	s := p.slot(ref)
	if ref == 0 || s.ref != ref {
		return waiter{}, false
	}
	w := *s
	*s = waiter{}
	if w.times != nil {
		p.measured.Add(-1)
	}
	p.count--
	p.bytes -= w.bytes
	if p.count == 0 && p.idle != nil {
		close(p.idle)
		p.idle = nil
	}
	return w, true
}

// keepAwaited removes the proposals whose waiters are gone.
func (p *pending) keepAwaited(batch []engine.Proposal) []engine.Proposal {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(batch, func(x engine.Proposal) bool { return p.slot(x.Ref).ref != x.Ref })
}

// drained returns a channel that is closed once nobody waits.
func (p *pending) drained() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.count == 0 {
		none := make(chan struct{})
		close(none)
		return none
	}
	if p.idle == nil {
		p.idle = make(chan struct{})
	}
	return p.idle
}

func (p *pending) failAll(err error) { p.failUnless(err, func(*call) bool { return false }) }

// failUnless fails all waiters but those whose call is spared.
func (p *pending) failUnless(err error, spared func(*call) bool) {
	p.mu.Lock()
	var out []waiter
	for i := range p.slots {
		if ref := p.slots[i].ref; ref != 0 && !spared(p.slots[i].caller) {
			w, _ := p.takeLocked(ref)
			out = append(out, w)
		}
	}
	p.mu.Unlock()
	for _, w := range out {
		w.caller.complete(w.index, service.Receipt{}, err)
	}
}

func (p *pending) waiting() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.count
}

// The method "committed" records when measured commands were committed.
func (p *pending) committed(outcomes []engine.Outcome) {
	if p.measured.Load() == 0 {
		return
	}
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range outcomes {
		s := p.slot(outcomes[i].Ref)
		if outcomes[i].Err == nil && s.ref == outcomes[i].Ref && s.times != nil {
			s.times.committed = now
		}
	}
}

// stages returns how long the stages of a command took, after the machine has executed the
// command's batch.
func (t *commandTimes) stages(b *batch) service.Stages {
	committed, began := t.committed, b.began
	if began.IsZero() { // the machine did not have to execute the batch
		began = time.Now()
	}
	if committed.IsZero() || committed.After(began) { // the engine sometimes reports the outcome after the machine has begun to execute the entry
		committed = began
	}
	return service.Stages{Replicating: max(0, committed.Sub(t.proposed)), Waiting: began.Sub(committed), Executing: b.took}
}

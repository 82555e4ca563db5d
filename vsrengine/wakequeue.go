package vsrengine

import (
	"maps"
	"sync"
)

// When a node fails or falls silent, that concerns all groups that rest with it. If a thousand of
// them woke at once, their messages and writes would queue up for longer than the protocol's
// timeouts. Each timeout would add more work, and the delay would wake further groups.
//
// So such news wakes only a limited number of resting replicas at a time. Each holds a slot until it
// rests again. A message of the protocol wakes a replica at once, and so does a command or a read on
// a leader. The replica then also handles the news that has waited for it.

const (
	// slotsMax is the number of replicas that hold a slot at the same time.
	slotsMax = 64
	// slotTicks is the longest time in a slot. Some replicas cannot rest again, for example without a quorum.
	slotTicks = 25
)

// wakeQueue wakes the resting replicas of a node, a few at a time.
type wakeQueue struct {
	clock *clock

	mu      sync.Mutex
	waiting []*replica          // oldest first
	queued  map[*replica]bool   // the replicas in "waiting"
	slots   map[*replica]uint64 // the tick at which each holder loses its slot
}

func newWakeQueue(c *clock) *wakeQueue {
	return &wakeQueue{clock: c, queued: map[*replica]bool{}, slots: map[*replica]uint64{}}
}

// add wakes a replica: at once if it does not rest, and otherwise when it gets a slot.
func (q *wakeQueue) add(e *replica) {
	if !e.reliesOnBeats() {
		e.wake()
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.queued[e] {
		q.queued[e], q.waiting = true, append(q.waiting, e)
		q.fillSlots()
	}
}

// freeSlot frees a replica's slot, if it holds one.
func (q *wakeQueue) freeSlot(e *replica) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.slots, e)
	q.fillSlots()
}

// freeOldSlots frees the slots whose time is over.
func (q *wakeQueue) freeOldSlots(now uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	maps.DeleteFunc(q.slots, func(_ *replica, end uint64) bool { return now >= end })
	q.fillSlots()
}

// fillSlots wakes as many waiting replicas as there are free slots. The caller holds mu.
func (q *wakeQueue) fillSlots() {
	for len(q.waiting) > 0 && len(q.slots) < slotsMax {
		e := q.waiting[0]
		q.waiting[0], q.waiting = nil, q.waiting[1:]
		delete(q.queued, e)
		if e.reliesOnBeats() {
			q.slots[e] = q.clock.ticks.Load() + slotTicks
		}
		e.wake()
	}
}

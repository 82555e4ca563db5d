package memlimit

import (
	"sync"
	"sync/atomic"
	"time"
)

// A Child is a process whose snapshots and restores take a multiple of its state's memory. [Measure] keeps that much in reserve.
//
// The size of a process includes its garbage. So its state is measured only after a garbage collection, which Measure asks
// for once the answer matters. All methods are safe for concurrent use, and do nothing on nil.
type Child struct {
	size    func() int64 // the growth of the process since it was empty
	collect func()
	changed atomic.Bool // since the last collection began

	mu         sync.Mutex
	estimate   estimate
	phase      uint64 // counts the starts and ends of copies; a collection across one measures nothing
	building   int    // captures and restores under way
	before     int64  // its size when the last of them began
	collecting bool
	collected  time.Time
	took       time.Duration
}

// An estimate is what is known about a child's memory.
type estimate struct {
	copies   float64 // as the child has declared
	encoded  float64 // the bytes of its last snapshot, for each byte of its state
	settled  int64   // its size after the last collection
	state    int64   // the part of that which is no snapshot
	captured int64   // the snapshots that it is still writing
}

// smallChild is a size at which the reserve has room for a snapshot anyway.
const smallChild = 8 << 20

// need returns what a snapshot of a state takes. An eighth more allows for garbage, and for growth since the last collection.
func (e estimate) need(state int64) int64 {
	return int64(float64(state) * max(e.copies, e.encoded) * 9 / 8)
}

// outstanding returns how much a child of the given size may still grow in a snapshot. Garbage, and a snapshot that is
// under way, have taken their part already. So a snapshot does not change what is left to the node.
func (e estimate) outstanding(size int64) int64 {
	state := min(e.state, size)
	return max(0, state+e.need(state)-size)
}

// pause returns the time between two collections, if the last took so long and the node has so many bytes for snapshots.
// The second result is false if a snapshot would easily fit even if the child had no garbage.
func (e estimate) pause(size, room int64, took time.Duration) (time.Duration, bool) {
	switch worst := e.need(size); {
	case size < smallChild || worst < room/2:
		return 0, false
	case worst < room:
		return max(time.Minute, 100*took), true
	case size > e.settled+e.settled/16:
		return 4 * took, true
	}
	return max(time.Second, 20*took), true
}

// children has each *Child as a key. They share the limits of this process, whichever of its nodes has started them.
var children sync.Map

// AddChild registers a process that has no state yet. Its snapshots take so many copies of the state. The function
// makes it collect garbage and return the memory to the system.
func AddChild(pid, copies int, collect func()) *Child {
	empty := Anonymous(pid)
	c := &Child{size: func() int64 { return max(0, Anonymous(pid)-empty) }, collect: collect, estimate: estimate{copies: float64(copies)}}
	children.Store(c, nil)
	return c
}

// Remove ends the registration.
func (c *Child) Remove() { children.Delete(c) }

// Changed notes that the child has executed commands.
func (c *Child) Changed() {
	if c != nil {
		c.changed.Store(true)
	}
}

// Copying notes that a capture or a restore begins.
func (c *Child) Copying() (done func()) {
	c.nextPhase(func() { c.building, c.before = c.building+1, c.size() })
	return func() { c.nextPhase(func() { c.building-- }) }
}

// Captured notes that the child holds a snapshot. Call it before the end of Copying. Its result takes the
// snapshot's size, or 0 if that is unknown, and may be called again.
func (c *Child) Captured() (released func(bytes int64)) {
	var state, held int64
	c.nextPhase(func() {
		state, held = c.before, max(0, c.size()-c.estimate.state-c.estimate.captured)
		c.estimate.captured += held
	})
	return func(bytes int64) {
		c.nextPhase(func() {
			c.estimate.captured -= held
			held = 0
			if bytes > 0 && state >= smallChild { // a small state gives no useful ratio
				c.estimate.encoded = float64(bytes) / float64(state)
			}
		})
	}
}

func (c *Child) nextPhase(change func()) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.phase++
	c.changed.Store(true)
	change()
}

func (c *Child) outstanding() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.estimate.state < smallChild {
		return 0
	}
	return c.estimate.outstanding(c.size())
}

// review starts a collection if one is due. The node has so many bytes for snapshots.
func (c *Child) review(room int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.collecting || c.building > 0 || !c.changed.Swap(false) {
		return
	}
	size := c.size()
	if pause, matters := c.estimate.pause(size, room, c.took); !matters || time.Since(c.collected) < pause {
		if size >= smallChild { // a small child costs nothing while it is idle
			c.changed.Store(true)
		}
		return
	}
	c.collecting = true
	go c.measure(c.phase)
}

func (c *Child) measure(phase uint64) {
	began := time.Now()
	c.collect()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.collecting = false
	if c.phase != phase {
		return
	}
	// A child may have been busy with something else, which must not put off the next collection for long.
	c.collected, c.took = time.Now(), min(time.Since(began), 3*time.Second)
	e := &c.estimate
	e.settled = c.size()
	if e.captured == 0 {
		e.state = e.settled
	} else {
		e.state = max(e.state, e.settled-e.captured)
	}
}

// forSnapshots returns the most that one child may still take for a snapshot.
func forSnapshots() (most int64) {
	for c := range children.Range {
		most = max(most, c.(*Child).outstanding())
	}
	return most
}

func reviewChildren(room int64) {
	for c := range children.Range {
		c.(*Child).review(room)
	}
}

package raftengine

import (
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/stall"
)

// stallWatch detects storage calls that hang. Each call costs two short critical sections. The
// timer runs only while there are calls.
//
// Invariants, under mu: the slice "began" has the start time of each running call, and the zero
// time in free places. The field "stalled" is true only while some call has been running for longer
// than the limit in the field "after". The timer is armed whenever a call runs and "stalled" is
// false.
type stallWatch struct {
	least    time.Duration
	onChange func() // called without mu when the field "stalled" changes

	mu      sync.Mutex
	writes  stall.Meter
	after   time.Duration // "least", or more on a slow disk
	began   []time.Time
	timer   *time.Timer
	armed   bool
	stalled bool
	stalls  uint64
	stopped bool
}

func newStallWatch(after time.Duration, onChange func()) *stallWatch {
	w := &stallWatch{least: after, after: after, onChange: onChange}
	w.timer = time.AfterFunc(time.Hour, w.checkAge)
	w.timer.Stop()
	return w
}

// begin registers a call and returns its place, which the method "end" needs.
func (w *stallWatch) begin() int {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.arm(w.after)
	for i := range w.began {
		if w.began[i].IsZero() {
			w.began[i] = now
			return i
		}
	}
	w.began = append(w.began, now)
	return len(w.began) - 1
}

func (w *stallWatch) end(i int) {
	w.mu.Lock()
	w.began[i] = time.Time{}
	over := w.stalled && w.oldest() < w.after
	if over {
		w.stalled = false
		w.arm(w.after)
	}
	w.mu.Unlock()
	if over {
		w.onChange()
	}
}

// observeWrite adapts the limit to a write that has ended.
func (w *stallWatch) observeWrite(took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.writes.Observe(took)
	w.after = w.writes.Limit(w.least)
}

func (w *stallWatch) expectedWrite() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.writes.Expected()
}

// arm starts the timer if it is needed. The caller holds mu.
func (w *stallWatch) arm(d time.Duration) {
	if !w.armed && !w.stalled && !w.stopped {
		w.armed = true
		w.timer.Reset(min(d, w.least)) // the limit may fall meanwhile
	}
}

// oldest returns the age of the oldest running call, or 0. The caller holds mu.
func (w *stallWatch) oldest() time.Duration {
	var first time.Time
	for _, t := range w.began {
		if !t.IsZero() && (first.IsZero() || t.Before(first)) {
			first = t
		}
	}
	if first.IsZero() {
		return 0
	}
	return max(time.Since(first), 1)
}

// checkAge is called by the timer.
func (w *stallWatch) checkAge() {
	w.mu.Lock()
	w.armed = false
	age := w.oldest()
	hangs := age >= w.after && !w.stopped
	switch {
	case hangs:
		w.stalled = true
		w.stalls++
	case age > 0:
		w.arm(w.after - age)
	}
	w.mu.Unlock()
	if hangs {
		w.onChange()
	}
}

// stalledFor returns the age of the oldest running call, and whether calls count as stalled.
func (w *stallWatch) stalledFor() (time.Duration, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.oldest(), w.stalled
}

// isStalled reports whether calls count as stalled. Idle groups call it at every shared
// heartbeat, so it does less work than stalledFor.
func (w *stallWatch) isStalled() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.stalled
}

func (w *stallWatch) count() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.stalls
}

func (w *stallWatch) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopped = true
	w.timer.Stop()
}

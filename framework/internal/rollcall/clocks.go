package rollcall

import (
	"time"

	"github.com/diarchy/diarchy/internal/node/health"
)

// A starved process can stop for seconds between any two statements. This file keeps that time out of the clocks' readings.

// A reading is the time that another node has told, between two times of this node's clock.
type reading struct{ asked, theirs, answered time.Time }

// lateAfter is the round trip from which a reading is vague.
const lateAfter = time.Second

// ahead returns how far the other clock is ahead, or nil without a reading. A late one changes what was known
// before only as far as it disproves that.
func (r *reading) ahead(before *time.Duration) *time.Duration {
	switch {
	case r == nil:
		return nil
	case before != nil && r.answered.Sub(r.asked) >= lateAfter:
		return new(min(max(*before, r.theirs.Sub(r.answered)), r.theirs.Sub(r.asked)))
	}
	return new(health.ReadClock(r.theirs, r.asked, r.answered))
}

// A moment is one instant on two clocks.
type moment struct{ wall, monotonic time.Time }

// momentOf reads a node's clock and the monotonic one, and does so again if the process was held up in between.
func momentOf(clock func() time.Time) (m moment) {
	for range 8 {
		m.monotonic = time.Now()
		if m.wall = clock().Round(0); time.Since(m.monotonic) < lateAfter/10 {
			break
		}
	}
	return m
}

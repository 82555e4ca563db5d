package health

import (
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// Rounds measures how long a follower, or a machine, takes to catch up with a log that may grow. A
// round ends when it has all that the log had at the round's beginning. So the size and the number
// of the entries do not matter. The zero value is ready for use.
type Rounds struct {
	target      engine.Position
	began       time.Time // zero between rounds
	took, last  time.Duration
	hasCaughtUp bool
}

// Observe takes the positions of the follower and of the log. It returns the length of the present
// round or of the one before, whichever is more. Only time in which the follower was seen short of
// its target counts, so rare observations raise no false alarm.
func (r *Rounds) Observe(now time.Time, has, log engine.Position) time.Duration {
	switch {
	case has >= log:
		*r = Rounds{hasCaughtUp: true}
	case r.began.IsZero():
		r.target, r.began = log, now
	case has >= r.target:
		*r = Rounds{target: log, began: now, last: r.took, hasCaughtUp: true}
	default:
		r.took = now.Sub(r.began)
	}
	return max(r.last, r.took)
}

// HasCaughtUp reports whether a round has ended.
func (r *Rounds) HasCaughtUp() bool { return r.hasCaughtUp }

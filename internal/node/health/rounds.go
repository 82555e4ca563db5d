package health

import (
	"slices"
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
	// marks are where the log was at recent times, oldest first. The follower has reached none of them. The
	// rounds alone would miss a lag that begins in one round and goes on in the next.
	marks  [marksMax]mark
	marked int
}

type mark struct {
	at  time.Time
	log engine.Position
}

// marksMax marks span CatchUpMax.
const marksMax = 8

// Observe takes the positions of the follower and of the log. It returns the length of the present
// round, that of the one before, or the age of the oldest mark, whichever is most. Only time in which
// the follower was seen short of a position counts, so rare observations raise no false alarm.
func (r *Rounds) Observe(now time.Time, has, log engine.Position) time.Duration {
	switch {
	case has >= log:
		*r = Rounds{hasCaughtUp: true}
		return 0
	case r.began.IsZero():
		r.target, r.began = log, now
	case has >= r.target:
		r.target, r.began, r.last, r.took, r.hasCaughtUp = log, now, r.took, 0, true
	default:
		r.took = now.Sub(r.began)
	}
	return max(r.last, r.took, r.lag(now, has, log))
}

// lag renews the marks of a follower that is short of the log, and returns the age of the oldest.
func (r *Rounds) lag(now time.Time, has, log engine.Position) time.Duration {
	marks := slices.DeleteFunc(r.marks[:r.marked], func(m mark) bool { return m.log <= has || m.log > log })
	if n := len(marks); n == 0 || n < marksMax && now.Sub(marks[n-1].at) >= CatchUpMax/marksMax {
		marks = append(marks, mark{now, log})
	}
	r.marked = len(marks)
	return now.Sub(marks[0].at)
}

// HasCaughtUp reports whether a round has ended.
func (r *Rounds) HasCaughtUp() bool { return r.hasCaughtUp }

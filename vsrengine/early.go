package vsrengine

import "github.com/diarchy/diarchy/vsrengine/vsr"

// When a backup has almost caught up, the primary sends it the last missing entries, and Prepares from
// then on. The Prepares use another connection and may arrive first. The core drops those that are too
// far ahead. If it then had to ask for them, the next Prepares would overtake that answer too, and so on.
// So the loop keeps them and gives them to the core again. For the core, this is a network that
// delivers a message twice.

// early holds the newest Prepares that came too early, oldest first.
type early struct {
	prepares []arrival
	bytes    int
}

const (
	earlyBytesMax = 16 << 20
	earlyOverhead = 1 << 10 // counted for each message, which also bounds their number
)

func earlyBytes(a *arrival) int { return earlyOverhead + len(a.message.Entries[0].Body) }

func (q *early) pop() arrival {
	a := q.prepares[0]
	q.prepares[0] = arrival{}
	q.prepares, q.bytes = q.prepares[1:], q.bytes-earlyBytes(&a)
	return a
}

// keepIfEarly is called before the core gets a message.
func (e *replica) keepIfEarly(a *arrival) {
	if a.message.Kind != vsr.Prepare || e.full || !e.core.IsEarly(a.message) {
		return
	}
	q := &e.early
	q.prepares, q.bytes = append(q.prepares, *a), q.bytes+earlyBytes(a)
	for q.bytes > earlyBytesMax {
		q.pop()
	}
}

// stepEarly gives the core the Prepares that are no longer too early.
func (e *replica) stepEarly() {
	for q := &e.early; len(q.prepares) > 0 && len(e.held) == 0 && !e.core.IsEarly(q.prepares[0].message); {
		a := q.pop()
		e.step(&a)
	}
}

package consumers

import (
	"maps"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// Leases has what one leader has heard of the active processes. Renewals are not in the log, so each leader starts all
// leases anew: a turn can end late, but never early. The zero value is ready, and safe for concurrent use.
type Leases struct {
	mu      sync.Mutex
	renewed map[uint64]*lease // by Turn.ID
}

type lease struct {
	start  time.Time
	length time.Duration
}

// Renew starts the lease of a turn anew. The table is the present one, by which ended turns are forgotten.
func (l *Leases) Renew(t *Table, turn Turn, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.of(t, turn, now).start = now
}

// Left returns how long a turn lasts without a renewal, or 0.
func (l *Leases) Left(t *Table, turn Turn, now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	held := l.of(t, turn, now)
	return max(0, held.length-max(0, now.Sub(held.start)))
}

// NoteLateAck takes an acknowledgement from a replaced process. If its events are still in the backlog, the active
// process may be unable to renew during this batch too, and the two would take it from each other for ever. So the
// present turn gets twice the time that the replaced process has needed.
func (l *Leases) NoteLateAck(t *Table, ack *service.ConsumerChange, now time.Time) {
	c, err := t.Find(ack.Consumer)
	if err != nil || c.Turn.ID == 0 || !c.backlog.has(ack.Event) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	held := l.of(t, c.Turn, now)
	needed := c.Turn.Lease + now.Sub(held.start)
	held.length = max(held.length, min(2*needed, service.LeaseMax))
}

// of starts the lease if this leader has not heard of the turn yet.
func (l *Leases) of(t *Table, turn Turn, now time.Time) *lease {
	if held := l.renewed[turn.ID]; held != nil {
		return held
	}
	if l.renewed == nil {
		l.renewed = map[uint64]*lease{}
	}
	if len(l.renewed) > t.Len() {
		maps.DeleteFunc(l.renewed, func(id uint64, _ *lease) bool { return !t.hasTurn(id) })
	}
	l.renewed[turn.ID] = &lease{now, turn.Lease}
	return l.renewed[turn.ID]
}

func (t *Table) hasTurn(id uint64) bool {
	for c := range t.All() {
		if c.Turn.ID == id {
			return true
		}
	}
	return false
}

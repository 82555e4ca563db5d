package consumers

import (
	"maps"
	"sync"
	"time"
)

// Leases has what one leader has heard of the active processes. Renewals are not in the log, so each leader starts all
// leases anew: a turn can end late, but never early. The zero value is ready, and safe for concurrent use.
type Leases struct {
	mu      sync.Mutex
	renewed map[uint64]time.Time // by Turn.ID
}

// Renew starts the lease of a turn anew. The table is the present one, by which ended turns are forgotten.
func (l *Leases) Renew(t *Table, turn Turn, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.set(t, turn, now)
}

// Left returns how long a turn lasts without a renewal, or 0.
func (l *Leases) Left(t *Table, turn Turn, now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, isKnown := l.renewed[turn.ID]; !isKnown {
		l.set(t, turn, now)
	}
	return max(0, turn.Lease-max(0, now.Sub(l.renewed[turn.ID])))
}

func (l *Leases) set(t *Table, turn Turn, now time.Time) {
	if l.renewed == nil {
		l.renewed = map[uint64]time.Time{}
	}
	if len(l.renewed) > t.Len() {
		maps.DeleteFunc(l.renewed, func(id uint64, _ time.Time) bool { return !t.hasTurn(id) })
	}
	l.renewed[turn.ID] = now
}

func (t *Table) hasTurn(id uint64) bool {
	for c := range t.All() {
		if c.Turn.ID == id {
			return true
		}
	}
	return false
}

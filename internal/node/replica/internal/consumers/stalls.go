package consumers

import (
	"cmp"
	"maps"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// stallLeases is for how many of its leases a process may at least leave events unacknowledged.
const stallLeases = 30

// Stalls finds the active processes that renew their lease while their handler hangs or keeps failing. Like Leases, it
// belongs to one leader. The zero value is ready, and safe for concurrent use.
type Stalls struct {
	mu       sync.Mutex
	attempts map[string]attempt // by consumer
}

// An attempt is the time that one turn spends at one position.
type attempt struct {
	turn     uint64
	position service.EventID
	began    time.Time     // zero while the backlog is empty
	lasted   time.Duration // when it was last observed
	previous time.Duration // how long the attempt before it has lasted
}

// Observe reports whether another process should take over. Call it for each fetch while the turn's lease holds.
// An attempt may last twice as long as the one before it, so a batch that is slow in every process ends in one of them.
func (s *Stalls) Observe(t *Table, c *Consumer, now time.Time) (isStalled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.attempts == nil {
		s.attempts = map[string]attempt{}
	}
	a := s.attempts[c.name]
	if cmp.Or(cmp.Compare(c.Turn.ID, a.turn), c.position.Compare(a.position)) < 0 {
		return false // another fetch has seen a newer table
	}
	if a.turn != c.Turn.ID || a.position != c.position {
		a = attempt{turn: c.Turn.ID, position: c.position, previous: a.lasted}
	}
	if !a.began.IsZero() {
		a.lasted = now.Sub(a.began)
	} else if c.backlog.count > 0 {
		a.began = now
	}
	s.attempts[c.name] = a
	if len(s.attempts) > t.Len() {
		maps.DeleteFunc(s.attempts, func(name string, _ attempt) bool {
			_, exists := t.search(name)
			return !exists
		})
	}
	return a.lasted > max(stallLeases*c.Turn.Lease, 2*a.previous)
}

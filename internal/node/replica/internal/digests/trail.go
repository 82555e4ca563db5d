package digests

import (
	"slices"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// trailPoints bounds a Trail. At one point a second, it outlasts the longest capture.
const trailPoints = 1024

// A Trail has a replica's newest points, also those that the group has compared. With it a leader checks a follower
// that is too far behind for the group's comparisons. It is safe for concurrent use.
type Trail struct {
	mu     sync.Mutex
	epoch  engine.Position
	points []service.DigestPoint // by number
}

// Extend adds the points of a report that are new.
func (t *Trail) Extend(r *service.DigestReport) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r.Epoch != t.epoch {
		t.epoch, t.points = r.Epoch, nil
	}
	for _, p := range r.Points {
		if n := len(t.points); n == 0 || p.Number > t.points[n-1].Number {
			t.points = append(t.points[max(0, n-trailPoints+1):], p)
		}
	}
}

// Clear is called before a replay, which may compute other digests.
func (t *Trail) Clear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.points = nil
}

// Has reports whether the replica had the same digest at the point of another.
func (t *Trail) Has(epoch engine.Position, p service.DigestPoint) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return epoch == t.epoch && slices.Contains(t.points, p)
}

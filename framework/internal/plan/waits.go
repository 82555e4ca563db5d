package plan

import (
	"maps"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// waitMax limits the doubling of a wait. A key that has not had to wait for so long starts anew.
const waitMax = 24 * time.Hour

// Backoff has a wait for each key, which doubles each time that it is imposed. The zero value has none.
type Backoff[K comparable] struct{ waits map[K]wait }

type wait struct {
	length time.Duration
	until  time.Time
}

// Impose begins a key's next wait. The first has the given length.
func (b *Backoff[K]) Impose(key K, first time.Duration, now time.Time) {
	if b.waits == nil {
		b.waits = map[K]wait{}
	}
	maps.DeleteFunc(b.waits, func(_ K, w wait) bool { return now.Sub(w.until) > waitMax })
	length := max(first, min(2*b.waits[key].length, waitMax))
	b.waits[key] = wait{length, now.Add(length)}
}

// restart lets a wait that has not ended begin again.
func (b *Backoff[K]) restart(key K, now time.Time) {
	if b.Waits(key, now) {
		b.waits[key] = wait{b.waits[key].length, now.Add(b.waits[key].length)}
	}
}

// Forgive ends a key's wait, and its doubling.
func (b *Backoff[K]) Forgive(key K) { delete(b.waits, key) }

// Waits reports whether a key has to wait.
func (b *Backoff[K]) Waits(key K, now time.Time) bool { return now.Before(b.waits[key].until) }

// Arrivals says which nodes have been up for long enough to get replicas by the cluster's own choice.
//
// Every node waits for Settle, so that nodes that start together are judged together. A node that was away for
// ReplaceAfter has lost its replicas. It waits for as long before they come back, and twice as long after each
// further return. Otherwise a zone that comes and goes would keep all groups copying.
type Arrivals struct {
	Settle, ReplaceAfter time.Duration

	nodes   map[engine.NodeID]presence
	returns Backoff[engine.NodeID]
}

type presence struct {
	away  bool
	since time.Time
}

// Observe takes the cluster's nodes, and those of them that are away now.
func (a *Arrivals) Observe(nodes, away []engine.NodeID, now time.Time) {
	before := a.nodes
	a.nodes = make(map[engine.NodeID]presence, len(nodes))
	isAway := make(map[engine.NodeID]bool, len(away))
	for _, id := range away {
		isAway[id] = true
	}
	for _, id := range nodes {
		was, known := before[id]
		is := presence{isAway[id], now}
		switch {
		case known && was.away == is.away:
			is = was
		case was.away && a.ReplaceAfter > 0 && now.Sub(was.since) >= a.ReplaceAfter:
			a.returns.Impose(id, a.ReplaceAfter, now)
		case was.away:
			a.returns.restart(id, now)
		}
		a.nodes[id] = is
	}
}

// IsSettled reports whether a node is up, and has ended its wait.
func (a *Arrivals) IsSettled(id engine.NodeID, now time.Time) bool {
	p, known := a.nodes[id]
	return known && !p.away && now.Sub(p.since) >= a.Settle && !a.returns.Waits(id, now)
}

package probation

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
)

// book has the outages that a node knows of. It reads no clock, and is safe for concurrent use.
type book struct {
	mu      sync.Mutex
	records map[engine.NodeID]health.Outages
	watched map[engine.NodeID]*voter
	// running has the nodes that gossip knows and that have not left, each with the time since when that is so.
	running map[engine.NodeID]time.Time
}

// voter is another node, for as long as this one leads a group in which that votes, and hears a quorum.
type voter struct {
	since time.Time // when that began
	heard time.Time // its last sign of life; zero if there has been none
	away  bool      // it has been silent since "heard", and for long enough
}

func newBook() *book {
	return &book{records: map[engine.NodeID]health.Outages{}, watched: map[engine.NodeID]*voter{}}
}

// note merges a record into the book.
func (b *book) note(id engine.NodeID, o health.Outages) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.records[id] = b.records[id].Merge(o)
}

// hearGossip takes all members that gossip knows.
func (b *book) hearGossip(now time.Time, members []service.NodeInfo) {
	b.mu.Lock()
	defer b.mu.Unlock()
	running := map[engine.NodeID]time.Time{}
	for _, m := range members {
		if m.Status != "left" {
			running[m.ID] = cmp.Or(b.running[m.ID], now)
		}
	}
	b.running = running
}

// observe takes what this node's leaders see now.
func (b *book) observe(now time.Time, s sighting) {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.watched, func(id engine.NodeID, _ *voter) bool { return !s.covers(id) })
	for id, contact := range s.contacts {
		v := cmp.Or(b.watched[id], &voter{since: now})
		b.watched[id] = v
		if lost, ok := s.lost[id]; ok {
			b.records[id] = b.withOutage(id, lost.began, lost.ended)
			contact = latest(contact, lost.began)
		}
		if v.away && now.Sub(contact) <= health.SilenceMax {
			b.records[id], v.away = b.withOutage(id, v.heard, contact), false
		}
		if !v.away {
			v.heard = latest(v.heard, contact)
			v.away = !v.heard.IsZero() && now.Sub(latest(v.heard, v.since)) > health.SilenceMax
		}
	}
}

// withOutage returns a node's record with one more outage, unless the node has stopped in order since that began.
// The caller holds mu.
func (b *book) withOutage(id engine.NodeID, began, ended time.Time) health.Outages {
	if since, ok := b.running[id]; !ok || since.After(began) {
		return b.records[id]
	}
	return b.records[id].Merge(health.Outage(began, ended))
}

// probation returns how much longer a node is on probation. An outage counts before it has ended, because the
// node may be offered a leadership before the next observation.
func (b *book) probation(id engine.NodeID, now time.Time) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	if v := b.watched[id]; v != nil && v.away {
		return b.withOutage(id, v.heard, now).Probation(now)
	}
	return b.records[id].Probation(now)
}

// hears reports whether one of this node's leaders hears from a voter.
func (b *book) hears(id engine.NodeID, now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	v := b.watched[id]
	return v != nil && now.Sub(v.heard) <= health.SilenceMax
}

// report returns the records, sorted by node.
func (b *book) report(now time.Time) (all []service.Outages) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(b.records)) {
		if o := b.records[id]; !o.IsForgotten(now) {
			all = append(all, o.Report(id, now))
		}
	}
	return all
}

// sweep drops the records of the nodes that have left the cluster.
func (b *book) sweep(keep func(engine.NodeID) bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.records, func(id engine.NodeID, _ health.Outages) bool { return !keep(id) })
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

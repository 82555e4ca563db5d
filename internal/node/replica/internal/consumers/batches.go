package consumers

import (
	"maps"
	"sync"

	"github.com/diarchy/diarchy/framework/service"
)

// Batches halves a batch that is fetched again, so that an event at which a sink fails ends up alone and first. An
// operator can then skip it without any other. The leader does this, since many sinks exit at an error and remember nothing.
//
// Like Leases, it belongs to one leader. The zero value is ready, and safe for concurrent use.
type Batches struct {
	mu     sync.Mutex
	latest map[string]batch // by consumer
}

// A batch is a consumer's latest delivery.
type batch struct {
	first, last service.EventID
	events      int
	limit       int             // on its events; 0 for none
	suspect     service.EventID // the last event of the latest batch that was fetched again
	alone       int             // how often in a row first was the only event
}

// Next is Consumer.Next within the consumer's present limit.
func (b *Batches) Next(t *Table, c *Consumer, f service.Fetch) ([]service.DeliveredEvent, error) {
	wanted := f.MaxEvents
	f.MaxEvents = 1
	events, err := c.Next(&f)
	if len(events) == 0 || wanted == 1 { // clients check a stored position with such a fetch, so it is no attempt
		return events, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	next := b.latest[c.name].followedBy(events[0].ID)
	if f.MaxEvents = wanted; next.limit > 0 && (wanted == 0 || next.limit < wanted) {
		f.MaxEvents = next.limit
	}
	if events, err = c.Next(&f); err != nil {
		return nil, err
	}
	next.last, next.events = events[len(events)-1].ID, len(events)
	if next.events == 1 {
		next.alone++
	}
	if b.latest == nil {
		b.latest = map[string]batch{}
	}
	b.latest[c.name] = next
	if len(b.latest) > t.Len() {
		maps.DeleteFunc(b.latest, func(name string, _ batch) bool {
			_, exists := t.search(name)
			return !exists
		})
	}
	return events, nil
}

// followedBy begins the next batch, which starts with the given event.
func (b batch) followedBy(first service.EventID) batch {
	next := batch{first: first}
	switch {
	case first == b.first:
		next.limit, next.suspect, next.alone = max(b.events/2, 1), b.last, b.alone
	case first.Compare(b.first) <= 0: // a restore has taken the consumer back
	case first.Compare(b.suspect) <= 0: // the cause may be in the other half, and each failure may cost a restart
		next.limit, next.suspect = b.limit, b.suspect
	case b.limit < service.FetchBytesMax:
		next.limit = 2 * b.limit
	}
	return next
}

// Forget lets a later consumer of the same name start without a limit.
func (b *Batches) Forget(consumer string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.latest, consumer)
}

// DeliveredAlone returns how often in a row an event was the only one of a consumer's batch.
func (b *Batches) DeliveredAlone(consumer string, id service.EventID) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if latest := b.latest[consumer]; latest.first == id {
		return latest.alone
	}
	return 0
}

package consumers

import (
	"math/bits"
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// A batcher has the consumer "a" with a backlog.
type batcher struct {
	group
	Batches
	ids []service.EventID
}

func newBatcher(t *testing.T, events int) *batcher {
	b := &batcher{group: group{t: t}}
	b.do(service.ConsumerCreate, "a", service.EventID{})
	for range events {
		b.ids = append(b.ids, b.emit("a", nil))
	}
	return b
}

func (b *batcher) fetch(f service.Fetch) (ids []service.EventID) {
	events, err := b.Next(&b.Table, &b.list[0], f)
	if err != nil {
		b.t.Fatal(err)
	}
	for _, e := range events {
		ids = append(ids, e.ID)
	}
	return ids
}

func (b *batcher) expectSizes(f service.Fetch, succeeds bool, sizes ...int) {
	b.t.Helper()
	for _, want := range sizes {
		ids := b.fetch(f)
		if len(ids) != want {
			b.t.Fatalf("a batch has %d events, want %d of %v", len(ids), want, sizes)
		}
		if succeeds {
			b.do(service.ConsumerAck, "a", ids[want-1])
		}
	}
}

func TestFailingEventEndsUpAloneAndFirst(t *testing.T) {
	const events = 100
	for i := range events {
		b := newBatcher(t, events)
		bad, failures := b.ids[i], 0
		for b.DeliveredAlone("a", bad) == 0 {
			b.fetch(service.Fetch{MaxEvents: 1}) // as a process that starts with a stored position
			if ids := b.fetch(service.Fetch{}); !slices.Contains(ids, bad) {
				b.do(service.ConsumerAck, "a", ids[len(ids)-1])
			} else if failures++; failures > bits.Len(events) {
				t.Fatalf("event %d is not alone after %d failures", i, failures)
			}
		}
		b.expectSizes(service.Fetch{}, false, 1, 1)
		if s := b.list[0].Status(time.Time{}); s.Oldest != bad || s.Events != events-i || b.DeliveredAlone("a", bad) != 3 {
			t.Fatalf("event %d was alone %d times: %+v", i, b.DeliveredAlone("a", bad), s)
		}
	}
}

func TestBatchesGrowAgain(t *testing.T) {
	b, f := newBatcher(t, 100), service.Fetch{MaxEvents: 10}
	b.expectSizes(f, false, 10, 5, 2, 1, 1)
	b.do(service.ConsumerSkip, "a", b.ids[0])
	if n := b.DeliveredAlone("a", b.ids[1]); n != 0 {
		t.Errorf("the next event was alone %d times", n)
	}
	b.expectSizes(f, true, 2, 4, 8, 10, 10)
	b.expectSizes(f, false, 10)
	b.expectSizes(f, true, 5, 5, 10)
}

func TestCheckOfAPositionIsNoAttempt(t *testing.T) {
	b := newBatcher(t, 8)
	b.expectSizes(service.Fetch{MaxEvents: 1}, false, 1)
	b.expectSizes(service.Fetch{}, false, 8)
	b.expectSizes(service.Fetch{MaxEvents: 1}, false, 1)
	b.expectSizes(service.Fetch{}, false, 4)
}

func TestEarlierPositionGetsAWholeBatch(t *testing.T) {
	b := newBatcher(t, 8)
	b.expectSizes(service.Fetch{After: b.ids[5]}, false, 2, 1)
	b.expectSizes(service.Fetch{}, false, 8)
}

func TestBatchesForgetDeletedConsumers(t *testing.T) {
	b := newBatcher(t, 1)
	b.fetch(service.Fetch{})
	b.do(service.ConsumerDelete, "a", service.EventID{})
	b.do(service.ConsumerCreate, "b", service.EventID{})
	b.emit("b", nil)
	b.fetch(service.Fetch{})
	if len(b.latest) != 1 {
		t.Errorf("%+v", b.latest)
	}
}

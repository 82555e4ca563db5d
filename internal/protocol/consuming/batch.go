package consuming

import (
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"time"
)

// An Event is something that a group's state machine has emitted.
type Event struct {
	// ID is unique among the events of all groups. The ids of a group sort like its events.
	ID    string
	Topic string
	Data  []byte
	// Time is the time on the group's clock.
	Time time.Time
	// Oversized says that Data is missing, because it was over the group's limits.result_bytes.
	Oversized bool
}

// Decode stores the event's JSON in *into. A *[]byte gets the data unchanged.
func (e Event) Decode(into any) error {
	if e.Oversized {
		return fmt.Errorf("event %s has no data: it was over the group's limits.result_bytes", e.ID)
	}
	if raw, ok := into.(*[]byte); ok {
		*raw = e.Data
	} else if err := json.Unmarshal(e.Data, into); err != nil && len(e.Data) > 0 {
		return fmt.Errorf("event %s of topic %q does not fit into a %T: %w", e.ID, e.Topic, into, err)
	}
	return nil
}

// A Batch has one or more successive events of a consumer.
type Batch struct {
	Events []Event
	// Previous is the position that the sink's store should have, and Last is the one after this batch. To fence a
	// replaced process, commit only if the stored position equals Previous. That is empty for a store without one.
	Previous, Last string

	turn               *turn
	isAcked, isExpired atomic.Bool
}

// Context ends with the loop, and when this process learns that it is no longer the active one.
func (b *Batch) Context() context.Context { return b.turn.ctx }

// Ack acknowledges the batch, so that it is not delivered again. Call it within the loop's body. It retries until ctx ends.
//
// It is no error if another process has taken over. That one may get the events again, and Context has then ended.
func (b *Batch) Ack(ctx context.Context) error { return b.AckThrough(ctx, b.Last) }

// AckThrough is like Ack, for the events up to and including the one with this id.
func (b *Batch) AckThrough(ctx context.Context, id string) error {
	remote := b.turn.remote
	switch {
	case id > b.Last:
		return remote.Invalid(fmt.Sprintf("%.80q is no event of this batch", id))
	case b.isAcked.Load():
		return nil
	case b.isExpired.Load():
		return remote.Invalid("acknowledge a batch before the loop continues or ends; its events will be delivered again")
	}
	err := b.turn.ack(ctx, id)
	if err == nil && id == b.Last {
		b.isAcked.Store(true)
	}
	if err != nil && (remote.Judge(err) == Replaced || b.turn.undoes(err)) {
		b.turn.end()
		return nil
	}
	return err
}

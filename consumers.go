package diarchy

import (
	"bytes"
	"context"
	"errors"
	"iter"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/protocol/consuming"
)

// Package client has the same types, so one sink works with both. For their details, run
// 'go doc -all github.com/diarchy/diarchy/internal/protocol/consuming'.
type (
	// ConsumeOptions configure [Group.Consume]: Position, Undo, MaxEvents, MaxBytes and Lease.
	ConsumeOptions = consuming.Options
	// A Batch has Events, the positions Previous and Last, and the methods Ack, AckThrough and Context.
	Batch = consuming.Batch
	// A ConsumedEvent has ID, Topic, Data, Time, Oversized, and the method Decode.
	ConsumedEvent = consuming.Event
)

// ConsumerSpec describes a durable consumer.
type ConsumerSpec struct {
	Name string
	// Topic selects the events; empty for all. With Prefix, it selects all topics that begin with it.
	Topic  string
	Prefix bool
}

// Consume yields the events of a durable consumer, in order and at least once. A batch that the loop's body does not
// acknowledge comes again, in halves. Every node may run the loop: one is active, and the others wait.
//
// It outlasts outages. When ctx ends, the node closes, or a retry cannot help, it yields an error and ends:
//   - engine.ErrConsumerRewound: a restore, revert or recovery has undone the events after the error's LastEvent. See [Group.ResumeConsumer], or set Undo.
//   - engine.ErrCompacted: the sink's store has lost acknowledged events, through the error's LastEvent.
//   - engine.ErrNoSuchConsumer, engine.ErrNoSuchGroup.
func (g *Group[C, R]) Consume(ctx context.Context, consumer string, o ConsumeOptions) iter.Seq2[*Batch, error] {
	return func(yield func(*Batch, error) bool) {
		ctx, release := g.g.n.untilClosing(ctx)
		defer release()
		consuming.Batches(ctx, localConsumer{g.g, consumer}, o)(yield)
	}
}

// CreateConsumer makes the group keep the matching events from now on, until they are acknowledged. When its backlog is full,
// commands fail with engine.ErrNoRoom. It may be repeated, and returns engine.ErrConflict if the consumer selects other topics.
func (g *Group[C, R]) CreateConsumer(ctx context.Context, spec ConsumerSpec) error {
	change := service.ConsumerChange{Op: service.ConsumerCreate, Topic: spec.Topic, Prefix: spec.Prefix}
	return localConsumer{g.g, spec.Name}.change(ctx, change, "")
}

// Consumers lists the group's consumers and their backlogs, sorted by name.
func (g *Group[C, R]) Consumers(ctx context.Context) (list []service.ConsumerStatus, err error) {
	_, err = g.g.n.persist(ctx, false, func() (err error) {
		list, err = g.g.n.Framework().ListConsumers(ctx, g.g.name)
		return err
	})
	return list, err
}

// DeleteConsumer deletes a consumer and its backlog.
func (g *Group[C, R]) DeleteConsumer(ctx context.Context, consumer string) error {
	err := localConsumer{g.g, consumer}.change(ctx, service.ConsumerChange{Op: service.ConsumerDelete}, "")
	if errors.Is(err, engine.ErrNoSuchConsumer) && engine.HappenedOf(err) == engine.Maybe { // the response to an earlier attempt was lost
		return nil
	}
	return err
}

// SkipEvents drops a consumer's events without delivering them, up to and including the one with the given id.
func (g *Group[C, R]) SkipEvents(ctx context.Context, consumer, through string) error {
	return localConsumer{g.g, consumer}.change(ctx, service.ConsumerChange{Op: service.ConsumerSkip}, through)
}

// ResumeConsumer lets a consumer continue after engine.ErrConsumerRewound. Undo the effects of the events after that
// error's LastEvent first. Unless lastEvent is empty, the call fails if a further restore has changed it.
func (g *Group[C, R]) ResumeConsumer(ctx context.Context, consumer, lastEvent string) error {
	return localConsumer{g.g, consumer}.Resume(ctx, lastEvent)
}

// localConsumer implements consuming.Remote.
type localConsumer struct {
	g    *group
	name string
}

func (c localConsumer) change(ctx context.Context, change service.ConsumerChange, event string) error {
	id, err := service.ParseEventID(event)
	if err != nil {
		return err
	}
	change.Consumer, change.Event = c.name, id
	_, err = c.g.n.persist(ctx, true, func() error { return c.g.n.Framework().ChangeConsumer(ctx, c.g.name, change) })
	return err
}

func (c localConsumer) Fetch(ctx context.Context, f consuming.Fetch) (uint64, []ConsumedEvent, error) {
	after, err := service.ParseEventID(f.After)
	if err != nil {
		return 0, nil, err
	}
	var d service.Delivery
	_, err = c.g.n.persist(ctx, false, func() (err error) {
		if ctx.Err() != nil {
			return engine.ErrDeadline.Because("group %q: the wait for events has ended", c.g.name)
		}
		d, err = c.g.n.Framework().FetchEvents(ctx, c.g.name, service.Fetch{
			Consumer: c.name, Process: f.Process, Turn: f.Turn, After: after, LeaseOnly: f.LeaseOnly,
			Lease: f.Lease, Wait: f.Wait, MaxEvents: f.MaxEvents, MaxBytes: f.MaxBytes,
		})
		return err
	})
	events := make([]ConsumedEvent, len(d.Events))
	for i, e := range d.Events {
		events[i] = ConsumedEvent{ID: e.ID.String(), Topic: e.Topic, Data: bytes.Clone(e.Data), Time: e.Time, Oversized: e.Oversized}
	}
	return d.Turn, events, err
}

func (c localConsumer) Ack(ctx context.Context, turn uint64, through string) error {
	return c.change(ctx, service.ConsumerChange{Op: service.ConsumerAck, Turn: turn}, through)
}

func (c localConsumer) Release(ctx context.Context, turn uint64) error {
	return c.change(ctx, service.ConsumerChange{Op: service.ConsumerRelease, Turn: turn}, "")
}

func (c localConsumer) Resume(ctx context.Context, survived string) error {
	return c.change(ctx, service.ConsumerChange{Op: service.ConsumerResume}, survived)
}

func (localConsumer) Survived(err error) string {
	if errors.Is(err, engine.ErrConsumerRewound) {
		return engine.AsError(err).LastEvent
	}
	return ""
}

func (c localConsumer) Judge(err error) consuming.Verdict {
	switch code := engine.AsError(err).Code; {
	case code == engine.CodeConsumerReplaced:
		return consuming.Replaced
	case c.g.n.closing.Err() != nil:
		return consuming.Final
	case !isFinal(code), code == engine.CodeDeadline, code == engine.CodeGroupDown, code == engine.CodeHalted:
		return consuming.Outage
	}
	return consuming.Final
}

func (localConsumer) Invalid(message string) error { return engine.ErrInvalid.Because("%s", message) }

package client

import (
	"context"
	"errors"
	"iter"
	"math"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/protocol/consuming"
)

// Embedded groups have the same types, so one sink works with both. For their details, run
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
// acknowledge comes again, in halves. Of all loops over one consumer, one is active, and the others wait.
//
// It outlasts outages. When ctx ends, or when a retry cannot help, it yields an error and ends:
//   - ErrConsumerRewound: a restore, revert or recovery has undone the events after Error.LastEvent. See [Group.ResumeConsumer], or set Undo.
//   - ErrCompacted: the sink's store has lost acknowledged events, through Error.LastEvent.
//   - ErrNoSuchConsumer, ErrNoSuchGroup, ErrDenied, ErrClosed.
func (g *Group) Consume(ctx context.Context, consumer string, o ConsumeOptions) iter.Seq2[*Batch, error] {
	return consuming.Batches(ctx, remoteConsumer{g, consumer}, o)
}

// CreateConsumer makes the group keep the matching events from now on, until they are acknowledged. When its backlog is
// full, commands fail with ErrNoRoom. It may be repeated, and returns ErrConflict if the consumer selects other topics.
func (g *Group) CreateConsumer(ctx context.Context, spec ConsumerSpec) error {
	req := &pb.CreateConsumerRequest{Group: g.name, Consumer: spec.Name, Topic: spec.Topic, Prefix: spec.Prefix}
	_, err := unary(ctx, g.c, true, req, pb.DiarchyClient.CreateConsumer)
	return err
}

// Consumers lists the group's consumers and their backlogs, sorted by name.
func (g *Group) Consumers(ctx context.Context) ([]*pb.Consumer, error) {
	res, err := read(ctx, g.c, &pb.ListConsumersRequest{Group: g.name}, pb.DiarchyClient.ListConsumers)
	return res.GetConsumers(), err
}

// DeleteConsumer deletes a consumer and its backlog.
func (g *Group) DeleteConsumer(ctx context.Context, consumer string) error {
	_, err := unary(ctx, g.c, true, &pb.DeleteConsumerRequest{Group: g.name, Consumer: consumer}, pb.DiarchyClient.DeleteConsumer)
	if errors.Is(err, ErrNoSuchConsumer) && HappenedOf(err) == Maybe { // the response to an earlier attempt was lost
		return nil
	}
	return err
}

// SkipEvents drops a consumer's events without delivering them, up to and including the one with the given id.
func (g *Group) SkipEvents(ctx context.Context, consumer, through string) error {
	_, err := g.SkipAndCountEvents(ctx, consumer, through)
	return err
}

// SkipAndCountEvents is like [Group.SkipEvents], and returns how many events it has dropped. That leaves out those of an
// attempt whose response was lost.
func (g *Group) SkipAndCountEvents(ctx context.Context, consumer, through string) (dropped int, _ error) {
	res, err := unary(ctx, g.c, true, &pb.SkipEventsRequest{Group: g.name, Consumer: consumer, Through: through}, pb.DiarchyClient.SkipEvents)
	return int(res.GetDropped()), err
}

// ResumeConsumer lets a consumer continue after ErrConsumerRewound. Undo the effects of the events after that error's
// LastEvent first. Unless lastEvent is empty, the call fails if a further restore has changed it.
func (g *Group) ResumeConsumer(ctx context.Context, consumer, lastEvent string) error {
	_, err := unary(ctx, g.c, true, &pb.ResumeConsumerRequest{Group: g.name, Consumer: consumer, LastEvent: lastEvent}, pb.DiarchyClient.ResumeConsumer)
	return err
}

// remoteConsumer implements consuming.Remote.
type remoteConsumer struct {
	g    *Group
	name string
}

func (r remoteConsumer) Fetch(ctx context.Context, f consuming.Fetch) (uint64, []ConsumedEvent, error) {
	t := r.g.followTry()
	if f.LeaseOnly && f.Wait == 0 {
		t.polls, t.quick = false, true
	}
	res, err := unaryWith(ctx, r.g.c, t, &pb.FetchEventsRequest{
		Group: r.g.name, Consumer: r.name, Process: f.Process, Turn: f.Turn, After: f.After, LeaseOnly: f.LeaseOnly,
		LeaseMs: uint32(f.Lease.Milliseconds()), WaitMs: uint32(f.Wait.Milliseconds()),
		MaxEvents: uint32(min(f.MaxEvents, math.MaxInt32)), MaxBytes: uint32(min(f.MaxBytes, math.MaxInt32)),
	}, pb.DiarchyClient.FetchEvents)
	if err != nil && ctx.Err() == nil && r.Judge(err) == consuming.Outage {
		r.g.c.warnIfDue("a consumer cannot fetch events, and keeps trying", "group", r.g.name, "consumer", r.name, "err", err)
	}
	events := make([]ConsumedEvent, len(res.GetEvents()))
	for i, e := range res.GetEvents() {
		events[i] = ConsumedEvent{ID: e.Id, Topic: string(e.Topic), Data: e.Data, Time: time.Unix(0, e.Time), Oversized: e.Oversized}
	}
	return res.GetTurn(), events, err
}

func (r remoteConsumer) Ack(ctx context.Context, turn uint64, through string) error {
	t := r.g.c.newTry(nil, false, true)
	t.follows, t.quick = true, true
	_, err := unaryWith(ctx, r.g.c, t, &pb.AckEventsRequest{Group: r.g.name, Consumer: r.name, Turn: turn, Through: through}, pb.DiarchyClient.AckEvents)
	return err
}

func (r remoteConsumer) Release(ctx context.Context, turn uint64) error {
	_, err := unary(ctx, r.g.c, true, &pb.ReleaseConsumerRequest{Group: r.g.name, Consumer: r.name, Turn: turn}, pb.DiarchyClient.ReleaseConsumer)
	return err
}

func (r remoteConsumer) Resume(ctx context.Context, survived string) error {
	return r.g.ResumeConsumer(ctx, r.name, survived)
}

func (remoteConsumer) Survived(err error) string {
	if e, ok := errors.AsType[*Error](err); ok && e.Code == pb.CodeConsumerRewound {
		return e.LastEvent
	}
	return ""
}

func (remoteConsumer) Judge(err error) consuming.Verdict {
	switch e, ok := errors.AsType[*Error](err); {
	case !ok, e.permanent && !errors.Is(e, ErrNotANode): // a proxy without nodes may answer 404
		return consuming.Final
	case e.Code == pb.CodeConsumerReplaced:
		return consuming.Replaced
	case pb.RowOf(e.Code).Retry != pb.Return, e.Code == pb.CodeDeadline, e.Code == pb.CodeGroupDown, e.Code == pb.CodeMachineHalted:
		return consuming.Outage
	}
	return consuming.Final
}

func (remoteConsumer) Invalid(message string) error {
	return &Error{Code: pb.CodeInvalid, Message: message}
}

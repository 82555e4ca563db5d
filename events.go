package diarchy

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// Event is something that a group's machine has announced.
type Event struct {
	Topic string
	Data  []byte
	// Err says why Data is missing: it was over the group's Limits.ResultBytes.
	Err string
	// Time is the time on the group's clock.
	Time time.Time
	// Position is directly after this event, for EventOptions.After. All nodes understand it.
	Position string
	// Progress marks what is no event, and has only a Position: see EventOptions.Progress.
	Progress bool
}

// Decode stores the event's data in *into. Events are encoded like commands, as [fsm.Typed.Emit] does.
func (e Event) Decode(into any) error {
	if e.Err != "" {
		return engine.ErrTooLarge.Because("an event of topic %q: %s", e.Topic, e.Err)
	}
	if err := decode(e.Data, into); err != nil {
		return engine.ErrInvalid.Because("an event of topic %q does not fit into a %T: %s", e.Topic, into, err)
	}
	return nil
}

// EventOptions configure Events.
type EventOptions struct {
	// Prefix selects all topics that begin with the given one.
	Prefix bool
	// After is where the events begin: the Position of an event, or the result of [Group.EventPosition].
	// Without it they begin at about the time at which the iteration does.
	After string
	// Progress also yields the position alone, at the start if After is empty, and whenever it has advanced
	// far without an event. A program that stores its position needs that, or the position of a quiet topic
	// becomes too old.
	Progress bool
}

// Events yields the events of a topic, in order, and neither misses nor repeats one. It outlasts the loss
// of the quorum. When ctx ends, or when a retry cannot help, it yields an error and ends:
// engine.ErrCompacted if the next events are no longer kept, engine.ErrOtherHistory if the group was restored
// or created again, and engine.ErrUnsupported if the machine has no events.
func (g *Group[C, R]) Events(ctx context.Context, topic string, o EventOptions) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		after, err := service.ParseEventPosition(o.After)
		if err != nil {
			yield(Event{}, err)
			return
		}
		ctx, release := g.g.n.untilClosing(ctx)
		defer release()
		for q := (service.EventQuery{Topic: topic, Prefix: o.Prefix, After: after}); ; {
			page, err := g.g.nextEvents(ctx, q)
			if err != nil {
				yield(Event{}, err)
				return
			}
			for _, e := range page.Events {
				if !yield(Event{Topic: e.Topic, Data: bytes.Clone(e.Data), Err: e.Err, Time: e.Time, Position: e.Position.String()}, nil) {
					return
				}
			}
			if o.Progress && len(page.Events) == 0 && !yield(Event{Position: page.Position.String(), Progress: true}, nil) {
				return
			}
			q.After = page.Position
		}
	}
}

// EventPosition returns the present position, for EventOptions.After. Call it before you do something whose
// events you must not miss. Events that are a moment older may follow it too.
func (g *Group[C, R]) EventPosition(ctx context.Context) (string, error) {
	ctx, release := g.g.n.untilClosing(ctx)
	defer release()
	page, err := g.g.nextEvents(ctx, service.EventQuery{})
	if err != nil {
		return "", err
	}
	return page.Position.String(), nil
}

func (g *group) nextEvents(ctx context.Context, q service.EventQuery) (page service.EventPage, err error) {
	_, err = g.n.persist(ctx, false, func() (err error) {
		page, err = g.n.Framework().NextEvents(ctx, g.name, q)
		return err
	})
	if cause := context.Cause(ctx); err == nil && cause != nil {
		err = fmt.Errorf("%w: %w", cause, engine.ErrDeadline.Because("group %q: the wait for events has ended", g.name))
	}
	return page, err
}

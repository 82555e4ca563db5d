package client

import (
	"context"
	"errors"
	"iter"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// TopicEvent is something that a group's machine has announced.
type TopicEvent struct {
	Topic string
	Data  []byte
	// Err says why Data is missing: it was over the group's limits.result_bytes.
	Err string
	// Time is the time on the group's clock.
	Time time.Time
	// Position is directly after this event, for EventOptions.After. All nodes understand it.
	Position string
	// Progress marks what is no event, and has only a Position: see EventOptions.Progress.
	Progress bool
}

// EventOptions configure Events. Without After and AfterCommand, the events begin at about the time at
// which the iteration does.
type EventOptions struct {
	// Prefix selects all topics that begin with the given one.
	Prefix bool
	// After is where the events begin: the Position of an event, or the result of [Group.EventPosition].
	After string
	// AfterCommand, in place of After, begins after the state that the Token of a command or a read names.
	AfterCommand Token
	// Progress also yields the position alone, at the start and at least every 15 s without events. A
	// program that stores its position needs that, or the position of a quiet topic becomes too old.
	Progress bool
}

// Events yields the events of a topic, in order. When a node fails, it continues on another node, and
// neither misses nor repeats an event. When ctx ends, or when a retry cannot help, it yields an error and
// ends. The error is ErrCompacted if the next events are no longer kept, ErrUnsupported if the machine has
// no events, or one of [Group.WaitAfter].
func (g *Group) Events(ctx context.Context, topic string, o EventOptions) iter.Seq2[TopicEvent, error] {
	return func(yield func(TopicEvent, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(g.c.ctx, cancel)()
		req := &pb.EventsRequest{Group: g.name, Topic: []byte(topic), Prefix: o.Prefix, After: o.After, AfterCommand: o.AfterCommand.pb()}
		if e := checkText(req); e != nil {
			yield(TopicEvent{}, e)
			return
		}
		for t := g.followTry(); ; {
			e := g.eventsOnce(ctx, t, req, func(e TopicEvent) bool { return e.Progress && !o.Progress || yield(e, nil) })
			if e == nil {
				return
			}
			if e = t.afterFailure(ctx, g.c, nil, e); g.c.ctx.Err() != nil {
				e = new(*errClosed)
			}
			if e != nil {
				yield(TopicEvent{}, e)
				return
			}
		}
	}
}

// eventsOnce reads from one node until the stream ends, and advances the request's position. It returns
// nil if the caller has stopped the iteration.
func (g *Group) eventsOnce(ctx context.Context, t *try, req *pb.EventsRequest, yield func(TopicEvent) bool) *Error {
	n, e := t.reach(ctx, g.c)
	if e != nil {
		return e
	}
	ctx, cancel := context.WithCancelCause(ctx)
	beat := g.c.expectHeartbeat(cancel)
	defer beat.stop()
	asked := g.c.incarnation()
	s, err := n.rpc.Events(ctx, req)
	if err != nil {
		cancel(nil)
		return fromConnect(err)
	}
	defer s.Close()
	defer cancel(nil)
	for beat.await(s.Receive) {
		page := s.Msg()
		if !g.c.noteIncarnation(asked, page.Incarnation) {
			return lost(errFailover)
		}
		for _, m := range page.Events {
			if !yield(TopicEvent{Topic: string(m.Topic), Data: m.Data, Err: m.Error, Time: time.Unix(0, m.Time), Position: m.Position}) {
				return nil
			}
		}
		if len(page.Events) == 0 && !yield(TopicEvent{Position: page.Position, Progress: true}) {
			return nil
		}
		if page.Position != req.After { // a node that is cut off still sends the first page
			t.tries, t.leaderless, t.last = 0, time.Time{}, nil
		}
		req.After, req.AfterCommand = page.Position, nil
	}
	if err := s.Err(); err != nil {
		return fromConnect(err)
	}
	return lost(errors.New("the node ended the stream"))
}

// EventPosition returns the present position of a topic, for EventOptions.After. Call it before you do
// something whose events you must not miss. Events that are a moment older may follow it too.
func (g *Group) EventPosition(ctx context.Context, topic string) (string, error) {
	var position string
	var failure error
	g.Events(ctx, topic, EventOptions{Progress: true})(func(e TopicEvent, err error) bool {
		position, failure = e.Position, err
		return false
	})
	return position, failure
}

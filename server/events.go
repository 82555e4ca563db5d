package server

import (
	"context"
	"encoding/json"
	"net/http"
	"time"
	"unicode/utf8"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// followEvents calls send with pages of events: one at the start, and then at least one every tailIdle. It
// asks for a page only when the one before has been sent, so a client that does not read holds one page.
// It ends when send fails, the client leaves or loses its rights, or the server stops.
func (s *Server) followEvents(ctx context.Context, who sender, group string, q service.EventQuery, send func(service.EventPage) error) error {
	if len(q.Topic) > fsm.TopicBytesMax {
		return engine.ErrInvalid.Because("the topic has %d bytes, and no event's topic has more than %d", len(q.Topic), fsm.TopicBytesMax)
	}
	t := tabOf(ctx)
	if err := t.park(); err != nil {
		return err
	}
	q.Client = t.owner
	start, since := q.After, who.since(group, q.Topic)
	first := tailFirst
	if q.After == (service.EventPosition{}) { // the answer needs no event
		first = s.cfg.RequestTimeout
	}
	period, cancel := s.waitContext(ctx, first)
	defer func() { cancel() }()
	for begun := false; ; begun = true {
		page, err := s.svc.NextEvents(period, group, q)
		if err != nil && !begun && period.Err() != nil { // tailFirst is too short to ask a distant node
			cancel()
			period, cancel = s.waitContext(ctx, s.cfg.RequestTimeout)
			page, err = s.svc.NextEvents(period, group, q)
		}
		switch {
		case ctx.Err() != nil:
			return accessEnded(ctx)
		case s.isStopping():
			return errStopping
		case err != nil:
			return err
		case page.Position == service.EventPosition{}:
			return engine.ErrNoQuorum.Because("no replica of group %s has told its position in time", quote(group))
		}
		if page.Events, err = eventsSince(page.Events, start, since); err != nil {
			return err
		}
		size := 0
		for _, e := range page.Events {
			size += len(e.Topic) + len(e.Data)
		}
		if err := t.holdLong(ctx, size); err != nil {
			return err
		}
		err = send(page)
		if t.forgetAnswer(); err != nil {
			return err
		}
		if q.After = page.Position; !begun || period.Err() != nil {
			cancel()
			period, cancel = s.waitContext(ctx, tailIdle)
		}
	}
}

// eventsSince returns the events that a follower with the bound "since" may get (see sender.since), or an error if it
// would miss one. It misses nothing of the ticks directly after the command at which it starts: a read returns that
// command's number also when it has seen them.
func eventsSince(events []service.Event, start service.EventPosition, since int64) ([]service.Event, error) {
	afterCommand := start.Tick == 0 && start.Count == service.AllOutputs
	for ; since != 0 && len(events) > 0 && events[0].Time.UnixNano() < since; events = events[1:] {
		if !afterCommand || events[0].Position.Number != start.Number {
			return nil, engine.ErrCompacted.Because("some events after this position are older than the access token: read the state anew, " +
				"and follow from there, or add --history to its rules with 'diarchy access change'")
		}
	}
	return events, nil
}

// eventStart returns where events begin: at a position in its text form, or else after a command.
func eventStart(position string, command service.Token) (service.EventPosition, error) {
	switch {
	case command == service.Token{}:
		return service.ParseEventPosition(position)
	case position != "":
		return service.EventPosition{}, engine.ErrInvalid.Because("events begin after a position or after a command: send only one of them")
	}
	return service.AfterCommand(command), nil
}

func (p *rpc) Events(ctx context.Context, m *pb.EventsRequest, out *connect.ServerStream[pb.EventsResponse]) error {
	command, err := positionFromPB(m.AfterCommand.GetHistory(), m.AfterCommand.GetNumber())
	if err != nil {
		return toConnect(err)
	}
	q := service.EventQuery{Topic: string(m.Topic), Prefix: m.Prefix}
	if q.After, err = eventStart(m.After, command); err != nil {
		return toConnect(err)
	}
	err = p.s.followEvents(ctx, callInfoFrom(ctx).sender, m.Group, q, func(page service.EventPage) error {
		return out.Send(&pb.EventsResponse{Events: each(page.Events, eventPB), Position: page.Position.String(), Incarnation: p.s.incarnation()})
	})
	return toConnect(callInfoFrom(ctx).errorFor(m.Group, err))
}

func eventPB(e service.Event) *pb.Event {
	return &pb.Event{Topic: []byte(e.Topic), Data: e.Data, Error: service.ValidText(e.Err), Time: unixNano(e.Time), Position: e.Position.String()}
}

// eventLine is one line of getGroupEvents' response.
type eventLine struct {
	Topic       *string         `json:"topic,omitempty"`
	TopicBase64 []byte          `json:"topic_base64,omitempty"`
	JSON        json.RawMessage `json:"json,omitempty"`
	Data        []byte          `json:"data,omitempty"`
	Missing     string          `json:"missing,omitempty"`
	Time        time.Time       `json:"time,omitzero"`
	Position    string          `json:"position"`
}

func eventLineOf(e service.Event) eventLine {
	line := eventLine{Topic: &e.Topic, Data: e.Data, Missing: e.Err, Time: e.Time.UTC(), Position: e.Position.String()}
	if !utf8.ValidString(e.Topic) {
		line.Topic, line.TopicBase64 = nil, []byte(e.Topic)
	}
	if utf8.Valid(e.Data) && json.Valid(e.Data) {
		line.JSON = e.Data
	}
	return line
}

// linesPartBytes is the size at which the lines of a page are sent: as text, it is several times as long.
const linesPartBytes = 8 << 10

// getGroupEvents streams one JSON object per line.
func (s *Server) getGroupEvents(w http.ResponseWriter, r *request) error {
	q, err := r.eventQuery()
	if err != nil {
		return err
	}
	if err := r.who.checkTopic(r.group, q.Topic); err != nil {
		return err
	}
	out := newLines(w, r.Request)
	err = s.followEvents(r.Context(), r.who, r.group, q, func(page service.EventPage) error {
		for _, e := range page.Events {
			if len(out.out) >= linesPartBytes {
				if err := out.flush(); err != nil {
					return err
				}
			}
			line := eventLineOf(e)
			out.write(line.Position, line)
		}
		switch position := page.Position.String(); {
		case len(page.Events) > 0:
		case out.events: // an event id without data: clients remember the id and see no event
			out.write(position, nil)
		default:
			out.write(position, eventLine{Position: position})
		}
		return out.flush()
	})
	return out.end(r.Context(), err)
}

func (r *request) eventQuery() (q service.EventQuery, err error) {
	if r.query.Has("topic") == r.query.Has("prefix") {
		return q, engine.ErrInvalid.Because("expected either ?topic=TOPIC or ?prefix=BEGINNING; an empty prefix selects all topics")
	}
	q = service.EventQuery{Topic: r.query.Get("topic") + r.query.Get("prefix"), Prefix: r.query.Has("prefix")}
	position := r.resumeAt("after")
	var command service.Token
	if position == "" {
		if command, err = tokenFrom(r.Header); err != nil {
			return q, err
		}
	}
	q.After, err = eventStart(position, command)
	return q, err
}

package peer

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
)

// This file has both ends of the encoding of events and calls.

// NextEvents is service.Service.NextEvents on the peer's replica.
func (p *Peer) NextEvents(ctx context.Context, group engine.UUID, q service.EventQuery) (page service.EventPage, err error) {
	r, err := p.Events(ctx, &peerpb.EventsRequest{Group: group[:], Topic: []byte(q.Topic), Prefix: q.Prefix, After: q.After.String(), First: q.First})
	if err != nil {
		return page, p.CallError(err, false, false)
	}
	for _, e := range r.Events {
		at, err := service.ParseEventPosition(e.Position)
		if err != nil {
			return service.EventPage{}, err
		}
		page.Events = append(page.Events, service.Event{Topic: string(e.Topic), Data: e.Data, Err: e.Error, Time: time.Unix(0, e.Time), Position: at})
	}
	page.Position, err = service.ParseEventPosition(r.Position)
	return page, err
}

// EventQueryFromWire decodes the request of Peer.NextEvents.
func EventQueryFromWire(r *peerpb.EventsRequest) (service.EventQuery, error) {
	after, err := service.ParseEventPosition(r.After)
	return service.EventQuery{Topic: string(r.Topic), Prefix: r.Prefix, After: after, First: r.First}, err
}

// EventPageToWire encodes the reply of Peer.NextEvents.
func EventPageToWire(page service.EventPage) *peerpb.EventsReply {
	r := &peerpb.EventsReply{Position: page.Position.String()}
	for _, e := range page.Events {
		r.Events = append(r.Events, &peerpb.Event{Topic: []byte(e.Topic), Data: e.Data, Error: e.Err, Time: e.Time.UnixNano(), Position: e.Position.String()})
	}
	return r
}

// CallsToWire encodes the request of AwaitCalls and GiveUp.
func CallsToWire(group engine.UUID, c service.Calls) *peerpb.CallsRequest {
	return &peerpb.CallsRequest{Group: group[:], Session: c.Session[:], Owner: uint64(c.Owner), History: c.History[:], Numbers: c.Numbers, NoWait: c.NoWait}
}

// CallsFromWire is the reverse of CallsToWire.
func CallsFromWire(r *peerpb.CallsRequest) service.Calls {
	c := service.Calls{Owner: service.Owner(r.Owner), Numbers: r.Numbers, NoWait: r.NoWait}
	copy(c.Session[:], r.Session)
	copy(c.History[:], r.History)
	return c
}

// CallEndsToWire encodes the reply of AwaitCalls and GiveUp.
func CallEndsToWire(ends ...service.CallEnd) *peerpb.CallsReply {
	r := &peerpb.CallsReply{}
	for _, e := range ends {
		r.Ends = append(r.Ends, &peerpb.CallEnd{Number: e.Number, How: uint32(e.How), History: e.Token.History[:], After: e.Token.Number, Value: e.Value, AppError: []byte(e.Err)})
	}
	return r
}

// CallEndsFromWire is the reverse of CallEndsToWire. The reply may be nil.
func CallEndsFromWire(r *peerpb.CallsReply) (ends []service.CallEnd) {
	for _, e := range r.GetEnds() {
		end := service.CallEnd{Number: e.Number, How: service.CallEnding(e.How), Token: service.Token{Number: e.After}, Value: e.Value, Err: string(e.AppError)}
		copy(end.Token.History[:], e.History)
		ends = append(ends, end)
	}
	return ends
}

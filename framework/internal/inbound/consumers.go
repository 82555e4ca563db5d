package inbound

import (
	"context"
	"encoding/json"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// A ConsumerRequest asks a leader for a change, for a fetch, or else for the list.
type ConsumerRequest struct {
	Change *service.ConsumerChange `json:"change,omitempty"`
	Fetch  *service.Fetch          `json:"fetch,omitempty"`
	// Counts asks for the number of events that a skip drops, in place of the list.
	Counts bool `json:"counts,omitempty"`
}

// A ConsumerReply has the field that its request asks for.
type ConsumerReply struct {
	List     []service.ConsumerStatus
	Delivery service.Delivery
	Dropped  int
}

// inJSON returns the part of a reply that peerpb.ConsumersReply.List carries.
func (q ConsumerRequest) inJSON(reply *ConsumerReply) any {
	if q.Counts {
		return &reply.Dropped
	}
	return &reply.List
}

// Execute runs the request on the leader's replica.
func (q ConsumerRequest) Execute(ctx context.Context, g *replica.Group) (reply ConsumerReply, err error) {
	switch {
	case q.Change != nil && q.Counts:
		reply.Dropped, err = g.Consumers().Skip(ctx, q.Change.Consumer, q.Change.Event)
	case q.Change != nil:
		err = g.Consumers().Change(ctx, *q.Change)
	case q.Fetch != nil:
		reply.Delivery, err = g.Consumers().Fetch(ctx, *q.Fetch)
	default:
		reply.List, err = g.Consumers().List(ctx)
	}
	return reply, err
}

// Forward sends the request to the leader's node, where Server.Consumers receives it.
func (q ConsumerRequest) Forward(ctx context.Context, p *peer.Peer, group engine.UUID) (reply ConsumerReply, _ error) {
	request, err := json.Marshal(q)
	if err != nil {
		return reply, err
	}
	ctx, sent := peer.WatchSent(ctx)
	wire, err := p.Consumers(ctx, &peerpb.ConsumersRequest{Group: group[:], Request: request})
	if err != nil {
		return reply, p.CallError(err, q.Change != nil, sent.Load())
	}
	reply.Delivery = service.Delivery{Turn: wire.Turn, Events: make([]service.DeliveredEvent, len(wire.Events))}
	for i, e := range wire.Events {
		reply.Delivery.Events[i] = service.DeliveredEvent{
			ID:   service.EventID{Number: e.Number, Ordinal: e.Ordinal, History: e.History},
			Time: time.Unix(0, e.Time), Topic: string(e.Topic), Data: e.Data, Oversized: e.Oversized,
		}
	}
	err = json.Unmarshal(wire.List, q.inJSON(&reply))
	return reply, err
}

// Consumers implements peerpb.PeerServer.
func (s *Server) Consumers(ctx context.Context, request *peerpb.ConsumersRequest) (*peerpb.ConsumersReply, error) {
	return replyWith(s, request.Group, func(g *replica.Group) (*peerpb.ConsumersReply, error) {
		var q ConsumerRequest
		if err := json.Unmarshal(request.Request, &q); err != nil {
			return nil, engine.ErrInvalid.Because("a request about consumers: %s", err)
		}
		reply, err := q.Execute(ctx, g)
		if err != nil {
			return nil, err
		}
		wire := &peerpb.ConsumersReply{Turn: reply.Delivery.Turn}
		for _, e := range reply.Delivery.Events {
			wire.Events = append(wire.Events, &peerpb.DeliveredEvent{
				Number: e.ID.Number, Ordinal: e.ID.Ordinal, History: e.ID.History,
				Time: e.Time.UnixNano(), Topic: []byte(e.Topic), Data: e.Data, Oversized: e.Oversized,
			})
		}
		wire.List, err = json.Marshal(q.inJSON(&reply))
		return wire, err
	})
}

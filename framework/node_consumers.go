package framework

import (
	"context"
	"encoding/json"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

var (
	_ service.Consumers    = (*Node)(nil)
	_ service.EventSkipper = (*Node)(nil)
)

// A consumerRequest asks a leader for a change, for a fetch, or else for the list.
type consumerRequest struct {
	Change *service.ConsumerChange `json:"change,omitempty"`
	Fetch  *service.Fetch          `json:"fetch,omitempty"`
	// Counts asks for the number of events that a skip drops, in place of the list. Earlier releases answer null.
	Counts bool `json:"counts,omitempty"`
}

type consumerReply struct {
	list     []service.ConsumerStatus
	delivery service.Delivery
	dropped  int
}

// inJSON returns the part of a reply that peerpb.ConsumersReply.List carries.
func (q consumerRequest) inJSON(reply *consumerReply) any {
	if q.Counts {
		return &reply.dropped
	}
	return &reply.list
}

// ListConsumers implements service.Consumers.
func (n *Node) ListConsumers(ctx context.Context, group string) ([]service.ConsumerStatus, error) {
	reply, err := consumerRequest{}.route(ctx, n, group)
	return reply.list, err
}

// ChangeConsumer implements service.Consumers.
func (n *Node) ChangeConsumer(ctx context.Context, group string, c service.ConsumerChange) error {
	if c.Op == service.ConsumerCreate && c.Topic == "" {
		c.Prefix = true
	}
	err := c.Validate() // before JSON replaces what is not UTF-8
	if err == nil {
		_, err = consumerRequest{Change: &c}.route(ctx, n, group)
	}
	return err
}

// SkipEvents implements service.EventSkipper.
func (n *Node) SkipEvents(ctx context.Context, group, consumer string, through service.EventID) (dropped int, _ error) {
	c := service.ConsumerChange{Op: service.ConsumerSkip, Consumer: consumer, Event: through}
	if err := c.Validate(); err != nil {
		return 0, err
	}
	reply, err := consumerRequest{Change: &c, Counts: true}.route(ctx, n, group)
	return reply.dropped, err
}

// FetchEvents implements service.Consumers.
func (n *Node) FetchEvents(ctx context.Context, group string, f service.Fetch) (service.Delivery, error) {
	if err := f.Validate(); err != nil {
		return service.Delivery{}, err
	}
	reply, err := consumerRequest{Fetch: &f}.route(ctx, n, group)
	return reply.delivery, err
}

func (q consumerRequest) route(ctx context.Context, n *Node, group string) (consumerReply, error) {
	t, err := n.resolveForCommand(ctx, group)
	if err != nil {
		return consumerReply{}, err
	}
	if n.views.Get().State.FeatureLevel() < level.Consumers && !n.catalogue.renew(ctx) {
		return consumerReply{}, engine.ErrNoQuorum.Because("the group system cannot say now whether the cluster has consumers; retry")
	}
	if err := n.views.Get().NeedsLevel("a consumer", level.Consumers); err != nil {
		return consumerReply{}, err
	}
	isRepeatable := q.Change == nil || q.Change.Op != service.ConsumerDelete
	return route(ctx, n.router, t,
		func(g *replica.Group) (consumerReply, error) { return q.answer(ctx, g) },
		func(p *peer.Peer) (consumerReply, error) {
			return peer.AskLeader(ctx, n.others.Peers, t.info.ID, p.Node, isRepeatable, func(ctx context.Context) (consumerReply, error) {
				return q.forward(ctx, p, t.info.ID)
			})
		})
}

func (q consumerRequest) answer(ctx context.Context, g *replica.Group) (reply consumerReply, err error) {
	switch {
	case q.Change != nil && q.Counts:
		reply.dropped, err = g.Consumers().Skip(ctx, q.Change.Consumer, q.Change.Event)
	case q.Change != nil:
		err = g.Consumers().Change(ctx, *q.Change)
	case q.Fetch != nil:
		reply.delivery, err = g.Consumers().Fetch(ctx, *q.Fetch)
	default:
		reply.list, err = g.Consumers().List(ctx)
	}
	return reply, err
}

func (q consumerRequest) forward(ctx context.Context, p *peer.Peer, group engine.UUID) (reply consumerReply, _ error) {
	request, err := json.Marshal(q)
	if err != nil {
		return reply, err
	}
	ctx, sent := peer.WatchSent(ctx)
	wire, err := p.Consumers(ctx, &peerpb.ConsumersRequest{Group: group[:], Request: request})
	if err != nil {
		return reply, p.CallError(err, q.Change != nil, sent.Load())
	}
	reply.delivery = service.Delivery{Turn: wire.Turn, Events: make([]service.DeliveredEvent, len(wire.Events))}
	for i, e := range wire.Events {
		reply.delivery.Events[i] = service.DeliveredEvent{
			ID:   service.EventID{Number: e.Number, Ordinal: e.Ordinal, History: e.History},
			Time: time.Unix(0, e.Time), Topic: string(e.Topic), Data: e.Data, Oversized: e.Oversized,
		}
	}
	reply.dropped = service.DroppedUnknown
	err = json.Unmarshal(wire.List, q.inJSON(&reply))
	return reply, err
}

// Consumers implements peerpb.PeerServer.
func (s *peerService) Consumers(ctx context.Context, request *peerpb.ConsumersRequest) (*peerpb.ConsumersReply, error) {
	return replyWith(s, request.Group, func(g *replica.Group) (*peerpb.ConsumersReply, error) {
		var q consumerRequest
		if err := json.Unmarshal(request.Request, &q); err != nil {
			return nil, engine.ErrInvalid.Because("a request about consumers: %s", err)
		}
		reply, err := q.answer(ctx, g)
		if err != nil {
			return nil, err
		}
		wire := &peerpb.ConsumersReply{Turn: reply.delivery.Turn}
		for _, e := range reply.delivery.Events {
			wire.Events = append(wire.Events, &peerpb.DeliveredEvent{
				Number: e.ID.Number, Ordinal: e.ID.Ordinal, History: e.ID.History,
				Time: e.Time.UnixNano(), Topic: []byte(e.Topic), Data: e.Data, Oversized: e.Oversized,
			})
		}
		wire.List, err = json.Marshal(q.inJSON(&reply))
		return wire, err
	})
}

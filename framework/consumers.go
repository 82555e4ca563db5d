package framework

import (
	"context"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/inbound"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// ListConsumers implements Service.
func (n *Node) ListConsumers(ctx context.Context, group string) ([]service.ConsumerStatus, error) {
	reply, err := n.routeConsumerRequest(ctx, group, inbound.ConsumerRequest{})
	return reply.List, err
}

// ChangeConsumer implements Service.
func (n *Node) ChangeConsumer(ctx context.Context, group string, c service.ConsumerChange) error {
	if c.Op == service.ConsumerCreate && c.Topic == "" {
		c.Prefix = true
	}
	err := c.Validate() // before JSON replaces what is not UTF-8
	if err == nil {
		_, err = n.routeConsumerRequest(ctx, group, inbound.ConsumerRequest{Change: &c})
	}
	return err
}

// SkipEvents implements Service.
func (n *Node) SkipEvents(ctx context.Context, group, consumer string, through service.EventID) (dropped int, _ error) {
	c := service.ConsumerChange{Op: service.ConsumerSkip, Consumer: consumer, Event: through}
	if err := c.Validate(); err != nil {
		return 0, err
	}
	reply, err := n.routeConsumerRequest(ctx, group, inbound.ConsumerRequest{Change: &c, Counts: true})
	return reply.Dropped, err
}

// FetchEvents implements Service.
func (n *Node) FetchEvents(ctx context.Context, group string, f service.Fetch) (service.Delivery, error) {
	if err := f.Validate(); err != nil {
		return service.Delivery{}, err
	}
	reply, err := n.routeConsumerRequest(ctx, group, inbound.ConsumerRequest{Fetch: &f})
	return reply.Delivery, err
}

func (n *Node) routeConsumerRequest(ctx context.Context, group string, q inbound.ConsumerRequest) (inbound.ConsumerReply, error) {
	t, err := n.resolveForCommand(ctx, group)
	if err != nil {
		return inbound.ConsumerReply{}, err
	}
	if n.views.Get().State.FeatureLevel() < level.Consumers && !n.catalogue.Renew(ctx) {
		return inbound.ConsumerReply{}, engine.ErrNoQuorum.Because("the group system cannot say now whether the cluster has consumers; retry")
	}
	if err := n.views.Get().NeedsLevel("a consumer", level.Consumers); err != nil {
		return inbound.ConsumerReply{}, err
	}
	isRepeatable := q.Change == nil || q.Change.Op != service.ConsumerDelete
	return router.ToLeader(ctx, n.router, t,
		func(g *replica.Group) (inbound.ConsumerReply, error) { return q.Execute(ctx, g) },
		func(p *peer.Peer) (inbound.ConsumerReply, error) {
			return peer.AskLeader(ctx, n.peerCalls.Peers, t.Info.ID, p.Node, isRepeatable, func(ctx context.Context) (inbound.ConsumerReply, error) {
				return q.Forward(ctx, p, t.Info.ID)
			})
		})
}

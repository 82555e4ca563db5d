package framework

import (
	"context"
	"errors"
	"fmt"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

var _ service.Accepter = (*Node)(nil)

// Accept implements service.Accepter.
func (n *Node) Accept(ctx context.Context, group string) error {
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return err
	}
	_, err = route(ctx, n.router, t,
		func(g *replica.Group) (struct{}, error) {
			return struct{}{}, n.coordinator.accept(ctx, t.info.ID, g)
		},
		func(p *peer.Peer) (struct{}, error) {
			ctx, sent := peer.WatchSent(ctx)
			_, err := p.Bulk.AcceptState(ctx, &peerpb.AcceptRequest{Group: t.info.ID[:]})
			return struct{}{}, p.CallError(err, true, sent.Load())
		})
	return n.router.clientError(err)
}

// accept runs on the leader. A replica that cannot be rebuilt does not keep the others waiting for another call.
func (co *coordinator) accept(ctx context.Context, group engine.UUID, g *replica.Group) error {
	others, err := g.Accept(ctx)
	if err != nil {
		return err
	}
	for _, id := range others {
		if failed := co.rebuild(ctx, group, g, id); failed != nil {
			err = errors.Join(err, fmt.Errorf("node %s: %w", co.views.Get().NodeName(id), failed))
		}
	}
	if err != nil {
		return engine.ErrMaybe.Because("the leader's state is accepted, but not every replica has it: those stay quarantined until 'diarchy group rebuild', see 'diarchy status' (%s)", err)
	}
	return nil
}

// AcceptState implements peerpb.PeerServer.
func (s *peerService) AcceptState(ctx context.Context, q *peerpb.AcceptRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, s.with(q.Group, func(g *replica.Group) error {
		return s.coordinator.accept(ctx, engine.UUID(q.Group), g)
	})
}

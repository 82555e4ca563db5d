package framework

import (
	"context"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
)

// Rebuild implements Service.
func (n *Node) Rebuild(ctx context.Context, group, node string) error {
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return err
	}
	id, err := n.catalogue.nodeNamed(ctx, node)
	if err != nil {
		return n.router.clientError(err)
	}
	_, err = route(ctx, n.router, t,
		func(g *replica.Group) (struct{}, error) {
			return struct{}{}, n.coordinator.rebuild(ctx, t.info.ID, g, id)
		},
		func(p *peer.Peer) (struct{}, error) {
			_, err := p.Bulk.Rebuild(ctx, &peerpb.RebuildRequest{Group: t.info.ID[:], Node: string(id)})
			return struct{}{}, p.CallError(err, false, false)
		})
	return err
}

// rebuild runs on the leader. It makes another node replace its replica's state by the
// leader's.
func (co *coordinator) rebuild(ctx context.Context, group engine.UUID, g *replica.Group, id engine.NodeID) error {
	return g.Rebuild(ctx, id, func(ctx context.Context) error { return co.others.SendState(ctx, group, id) })
}

// Rebuild implements peerpb.PeerServer.
func (s *peerService) Rebuild(ctx context.Context, q *peerpb.RebuildRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, s.with(q.Group, func(g *replica.Group) error {
		return s.coordinator.rebuild(ctx, engine.UUID(q.Group), g, engine.NodeID(q.Node))
	})
}

// TakeState implements peerpb.PeerServer.
func (s *peerService) TakeState(ctx context.Context, q *peerpb.TakeStateRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, s.with(q.Group, func(g *replica.Group) error {
		from, err := callerOf(ctx)
		if err != nil {
			return err
		}
		return s.others.TakeState(ctx, g, engine.UUID(q.Group), from)
	})
}

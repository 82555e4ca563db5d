package framework

import (
	"context"
	"encoding/json"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

var _ service.Shrinker = (*Node)(nil)

// Shrink implements service.Shrinker.
func (n *Node) Shrink(ctx context.Context, group, node string) (service.ShrinkReport, error) {
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return service.ShrinkReport{}, err
	}
	id, err := n.catalogue.nodeNamed(ctx, node)
	if err != nil {
		return service.ShrinkReport{}, n.router.clientError(err)
	}
	rep, err := n.shrinkOn(ctx, t.info, id)
	return rep, n.router.clientError(err)
}

func (n *Node) shrinkOn(ctx context.Context, group *service.GroupInfo, node engine.NodeID) (rep service.ShrinkReport, err error) {
	if node == n.cfg.ID {
		r := n.replicas.get(group.ID)
		if r == nil {
			return rep, engine.ErrNoSuchNode.Because("node %q has no replica of group %q", n.cfg.Name, group.Name)
		}
		g, err := r.running()
		if err != nil {
			return rep, err
		}
		return g.Shrink(ctx)
	}
	p, err := n.others.Peers.Get(node)
	if err != nil {
		return rep, err
	}
	reply, err := p.Bulk.Shrink(ctx, &peerpb.ShrinkRequest{Group: group.ID[:]})
	if err != nil {
		return rep, p.CallError(err, false, false)
	}
	err = json.Unmarshal(reply.GetReport(), &rep)
	return rep, err
}

// Shrink implements peerpb.PeerServer.
func (s *peerService) Shrink(ctx context.Context, q *peerpb.ShrinkRequest) (*peerpb.ReportReply, error) {
	return replyWith(s, q.Group, func(g *replica.Group) (*peerpb.ReportReply, error) { return reportReply(g.Shrink(ctx)) })
}

package framework

import (
	"context"
	"encoding/json"

	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

var _ service.StateChecker = (*Node)(nil)

// CheckStates implements service.StateChecker.
func (n *Node) CheckStates(ctx context.Context, group string) (service.StateReport, error) {
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return service.StateReport{}, err
	}
	rep, err := route(ctx, n.router, t,
		func(g *replica.Group) (service.StateReport, error) { return g.CheckStates(ctx) },
		func(p *peer.Peer) (rep service.StateReport, err error) {
			reply, err := p.Bulk.CheckStates(ctx, &peerpb.CheckStatesRequest{Group: t.info.ID[:]})
			if err != nil {
				return rep, p.CallError(err, false, false)
			}
			err = json.Unmarshal(reply.GetReport(), &rep)
			return rep, err
		})
	return rep, n.router.clientError(err)
}

// CheckStates implements peerpb.PeerServer.
func (s *peerService) CheckStates(ctx context.Context, q *peerpb.CheckStatesRequest) (*peerpb.ReportReply, error) {
	return replyWith(s, q.Group, func(g *replica.Group) (*peerpb.ReportReply, error) { return reportReply(g.CheckStates(ctx)) })
}

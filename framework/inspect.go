package framework

import (
	"context"
	"encoding/json"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/inbound"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// State implements Service.
func (n *Node) State(ctx context.Context, group string, q service.StateQuery) (service.State, error) {
	found, err := n.inspect(ctx, group, inbound.Inspection{State: &q})
	return found.State, err
}

// Activity implements Service.
func (n *Node) Activity(ctx context.Context, group string, q service.ActivityQuery) (service.Activity, error) {
	found, err := n.inspect(ctx, group, inbound.Inspection{Activity: &q})
	return found.Activity, err
}

// Select implements Service.
func (n *Node) Select(ctx context.Context, group string, q service.SelectQuery) (service.Selection, error) {
	found, err := n.inspect(ctx, group, inbound.Inspection{Select: &q})
	return found.Selection, err
}

func (n *Node) inspect(ctx context.Context, group string, q inbound.Inspection) (inbound.InspectionResult, error) {
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return inbound.InspectionResult{}, err
	}
	if t.Info.System {
		return inbound.InspectionResult{}, engine.ErrUnsupported.Because("the nodes run group %q themselves: see 'diarchy status'", group)
	}
	if q.Activity != nil && t.Local != nil {
		return q.Run(ctx, t.Local, n.cfg.Name)
	}
	found, err := router.ToLeader(ctx, n.router, t,
		func(g *replica.Group) (inbound.InspectionResult, error) { return q.Run(ctx, g, n.cfg.Name) },
		func(p *peer.Peer) (found inbound.InspectionResult, err error) {
			query, _ := json.Marshal(q) // a time beyond the year 9999 gives no bytes, which the leader refuses
			reply, err := p.Inspect(ctx, &peerpb.InspectRequest{Group: t.Info.ID[:], Query: query})
			if err != nil {
				return found, p.CallError(err, false, false)
			}
			err = json.Unmarshal(reply.GetReport(), &found)
			return found, err
		})
	return found, n.router.ClientError(err)
}

package framework

import (
	"context"
	"encoding/json"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

var (
	_ service.Inspector = (*Node)(nil)
	_ service.Selector  = (*Node)(nil)
)

// An inspection asks for one of three things. It travels between nodes as JSON, like its findings.
type inspection struct {
	State    *service.StateQuery    `json:"state,omitempty"`
	Activity *service.ActivityQuery `json:"activity,omitempty"`
	Select   *service.SelectQuery   `json:"select,omitempty"`
}

type findings struct {
	State     service.State     `json:"state,omitzero"`
	Activity  service.Activity  `json:"activity,omitzero"`
	Selection service.Selection `json:"selection,omitzero"`
}

// State implements service.Inspector.
func (n *Node) State(ctx context.Context, group string, q service.StateQuery) (service.State, error) {
	found, err := n.inspect(ctx, group, inspection{State: &q})
	return found.State, err
}

// Activity implements service.Inspector.
func (n *Node) Activity(ctx context.Context, group string, q service.ActivityQuery) (service.Activity, error) {
	found, err := n.inspect(ctx, group, inspection{Activity: &q})
	return found.Activity, err
}

// Select implements service.Selector.
func (n *Node) Select(ctx context.Context, group string, q service.SelectQuery) (service.Selection, error) {
	found, err := n.inspect(ctx, group, inspection{Select: &q})
	return found.Selection, err
}

func (n *Node) inspect(ctx context.Context, group string, q inspection) (findings, error) {
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return findings{}, err
	}
	if t.info.System {
		return findings{}, engine.ErrUnsupported.Because("the nodes run group %q themselves: see 'diarchy status'", group)
	}
	if q.Activity != nil && t.local != nil {
		return q.run(ctx, t.local, n.cfg.Name)
	}
	found, err := route(ctx, n.router, t,
		func(g *replica.Group) (findings, error) { return q.run(ctx, g, n.cfg.Name) },
		func(p *peer.Peer) (found findings, err error) {
			query, _ := json.Marshal(q) // a time beyond the year 9999 gives no bytes, which the leader refuses
			reply, err := p.Inspect(ctx, &peerpb.InspectRequest{Group: t.info.ID[:], Query: query})
			if err != nil {
				return found, p.CallError(err, false, false)
			}
			err = json.Unmarshal(reply.GetReport(), &found)
			return found, err
		})
	return found, n.router.clientError(err)
}

func (q inspection) run(ctx context.Context, g *replica.Group, node string) (found findings, err error) {
	switch {
	case q.State != nil:
		if err = g.MustLead(); err == nil {
			found.State, err = g.State(ctx, *q.State)
		}
	case q.Select != nil:
		if err = g.MustLead(); err == nil {
			found.Selection, err = g.Select(ctx, *q.Select)
		}
	case q.Activity != nil:
		found.Activity = g.Activity(ctx, *q.Activity)
		found.Activity.Node = node
	}
	return found, err
}

// Inspect implements peerpb.PeerServer.
func (s *peerService) Inspect(ctx context.Context, r *peerpb.InspectRequest) (*peerpb.ReportReply, error) {
	return replyWith(s, r.Group, func(g *replica.Group) (*peerpb.ReportReply, error) {
		var q inspection
		if err := json.Unmarshal(r.Query, &q); err != nil {
			return nil, engine.ErrInvalid.Because("read the query: %s", err)
		}
		return reportReply(q.run(ctx, g, s.cfg.Name))
	})
}

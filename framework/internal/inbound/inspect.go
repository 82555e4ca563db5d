package inbound

import (
	"context"
	"encoding/json"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// An Inspection asks for one of three things. It travels between nodes as JSON, like its result.
type Inspection struct {
	State    *service.StateQuery    `json:"state,omitempty"`
	Activity *service.ActivityQuery `json:"activity,omitempty"`
	Select   *service.SelectQuery   `json:"select,omitempty"`
}

// An InspectionResult has the field that its Inspection asks for.
type InspectionResult struct {
	State     service.State     `json:"state,omitzero"`
	Activity  service.Activity  `json:"activity,omitzero"`
	Selection service.Selection `json:"selection,omitzero"`
}

// Run inspects a replica on the named node. Only the activity may come from a follower.
func (q Inspection) Run(ctx context.Context, g *replica.Group, node string) (found InspectionResult, err error) {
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
func (s *Server) Inspect(ctx context.Context, r *peerpb.InspectRequest) (*peerpb.ReportReply, error) {
	return replyWith(s, r.Group, func(g *replica.Group) (*peerpb.ReportReply, error) {
		var q Inspection
		if err := json.Unmarshal(r.Query, &q); err != nil {
			return nil, engine.ErrInvalid.Because("read the query: %s", err)
		}
		return reportReply(q.Run(ctx, g, s.cfg.Name))
	})
}

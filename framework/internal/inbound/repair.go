package inbound

import (
	"context"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// AcceptState implements peerpb.PeerServer.
func (s *Server) AcceptState(ctx context.Context, q *peerpb.AcceptRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, s.with(q.Group, func(g *replica.Group) error {
		return s.cfg.Rollout.Accept(ctx, engine.UUID(q.Group), g)
	})
}

// Rebuild implements peerpb.PeerServer.
func (s *Server) Rebuild(ctx context.Context, q *peerpb.RebuildRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, s.with(q.Group, func(g *replica.Group) error {
		return s.cfg.Rollout.Rebuild(ctx, engine.UUID(q.Group), g, engine.NodeID(q.Node))
	})
}

// TakeState implements peerpb.PeerServer.
func (s *Server) TakeState(ctx context.Context, q *peerpb.TakeStateRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, s.with(q.Group, func(g *replica.Group) error {
		from, err := callerOf(ctx)
		if err != nil {
			return err
		}
		return s.cfg.Others.TakeState(ctx, g, engine.UUID(q.Group), from)
	})
}

// Shrink implements peerpb.PeerServer.
func (s *Server) Shrink(ctx context.Context, q *peerpb.ShrinkRequest) (*peerpb.ReportReply, error) {
	return replyWith(s, q.Group, func(g *replica.Group) (*peerpb.ReportReply, error) { return reportReply(g.Shrink(ctx)) })
}

// Purge implements peerpb.PeerServer.
func (s *Server) Purge(ctx context.Context, q *peerpb.PurgeRequest) (reply *peerpb.ReportReply, _ error) {
	group, err := peercalls.GroupID(q.Group)
	if err == nil {
		reply, err = reportReply(s.cfg.Purger.Serve(ctx, group, q.Step))
	}
	return reply, peer.WireStatus(err)
}

// CheckStates implements peerpb.PeerServer.
func (s *Server) CheckStates(ctx context.Context, q *peerpb.CheckStatesRequest) (*peerpb.ReportReply, error) {
	return replyWith(s, q.Group, func(g *replica.Group) (*peerpb.ReportReply, error) { return reportReply(g.CheckStates(ctx)) })
}

// Resolve implements peerpb.PeerServer.
func (s *Server) Resolve(ctx context.Context, q *peerpb.ResolveRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, s.with(q.Group, func(g *replica.Group) error {
		r := service.Resolution{At: q.At, Skip: q.Skip, Upgrade: q.Upgrade, AcceptLoss: q.AcceptLoss, AllowDowngrade: q.AllowDowngrade}
		return s.cfg.Rollout.Resolve(ctx, engine.UUID(q.Group), g, r, q.DropFields)
	})
}

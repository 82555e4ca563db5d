package inbound

import (
	"context"
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
	"google.golang.org/grpc"
)

// TakeProgram implements peerpb.PeerServer.
func (s *Server) TakeProgram(ctx context.Context, q *peerpb.ProgramRequest) (*peerpb.Empty, error) {
	from, err := callerOf(ctx)
	if err == nil {
		err = s.cfg.Builds.AcceptOffer(ctx, q, from)
	}
	return &peerpb.Empty{}, peer.WireStatus(err)
}

// Program implements peerpb.PeerServer.
func (s *Server) Program(q *peerpb.ProgramRequest, stream grpc.ServerStreamingServer[peerpb.Chunk]) error {
	return peer.WireStatus(s.cfg.Builds.GetLocal(programs.Ref{Group: q.Group, Machine: q.Machine}, peer.ChunkWriter(stream.Send)))
}

// Revert implements peerpb.PeerServer.
func (s *Server) Revert(ctx context.Context, q *peerpb.RevertRequest) (*peerpb.ReportReply, error) {
	return replyWith(s, q.Group, func(g *replica.Group) (*peerpb.ReportReply, error) {
		t, err := s.cfg.Router.LookupID(engine.UUID(q.Group), "")
		if err != nil {
			return nil, err
		}
		o := service.RevertOptions{From: q.FromMachine, DryRun: q.DryRun, AcceptLoss: q.AcceptLoss}
		return reportReply(s.cfg.Rollout.Revert(ctx, t.Info, g, o))
	})
}

// ExpectUpgrade implements peerpb.PeerServer.
func (s *Server) ExpectUpgrade(ctx context.Context, q *peerpb.MachineRequest) (*peerpb.MachineReply, error) {
	return replyWith(s, q.Group, func(g *replica.Group) (*peerpb.MachineReply, error) {
		if err := s.cfg.Builds.Admit(ctx, engine.UUID(q.Group), q.Machine); err != nil {
			return nil, err
		}
		g.ExpectUpgrade(ctx, q.Machine)
		return &peerpb.MachineReply{}, nil
	})
}

// admitOnMember lets a member without disk space for a build pass as one that is down: it catches up later.
func (s *Server) admitOnMember(ctx context.Context, group engine.UUID, machine string) error {
	err := s.cfg.Builds.Admit(ctx, group, machine)
	if errors.Is(err, engine.ErrNoRoom) {
		return engine.ErrStopped.Because("%s", err)
	}
	return err
}

// Upgrade implements peerpb.PeerServer.
func (s *Server) Upgrade(ctx context.Context, q *peerpb.MachineRequest) (*peerpb.ReportReply, error) {
	return s.upgrade(ctx, q, false)
}

// TryUpgrade implements peerpb.PeerServer.
func (s *Server) TryUpgrade(ctx context.Context, q *peerpb.MachineRequest) (*peerpb.ReportReply, error) {
	return s.upgrade(ctx, q, true)
}

func (s *Server) upgrade(ctx context.Context, q *peerpb.MachineRequest, dryRun bool) (*peerpb.ReportReply, error) {
	return replyWith(s, q.Group, func(g *replica.Group) (*peerpb.ReportReply, error) {
		t, err := s.cfg.Router.LookupID(engine.UUID(q.Group), "")
		if err != nil {
			return nil, err
		}
		o := service.UpgradeOptions{DropFields: q.DropFields, DryRun: dryRun, Replay: q.Replay, AcceptFrom: q.AcceptFrom, AllowDowngrade: q.AllowDowngrade}
		return reportReply(s.cfg.Rollout.Upgrade(ctx, t.Info, g, q.Machine, o))
	})
}

// TryMachine implements peerpb.PeerServer.
func (s *Server) TryMachine(ctx context.Context, q *peerpb.MachineRequest) (*peerpb.MachineReply, error) {
	return replyWith(s, q.Group, func(g *replica.Group) (*peerpb.MachineReply, error) {
		if err := s.admitOnMember(ctx, engine.UUID(q.Group), q.Machine); err != nil {
			return nil, err
		}
		o := service.UpgradeOptions{DropFields: q.DropFields, Replay: q.Replay, AllowDowngrade: true} // the leader has decided that
		opened, _, err := replica.Trial{Machine: q.Machine, At: q.At, ReplayAfter: engine.Position(q.ReplayAfter), UpgradeOptions: o}.Run(ctx, g)
		return &peerpb.MachineReply{Name: opened.Name, Version: opened.Version}, err
	})
}

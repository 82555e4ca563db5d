package server

import (
	"context"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
)

func (p *rpc) Rebalance(ctx context.Context, m *pb.RebalanceRequest) (*pb.RebalanceResponse, error) {
	r, err := p.svc.Rebalance(ctx, m.DryRun)
	return &pb.RebalanceResponse{
		Left: uint32(r.Left), Done: r.Done, AutoMoves: r.AutoMoves,
		Moves: each(r.Moves, func(m service.PlannedMove) *pb.PlannedMove {
			return &pb.PlannedMove{Group: m.Group, From: m.From, To: m.To, Purpose: string(m.Purpose), Bytes: m.Bytes}
		}),
		Skipped: each(r.Skipped, func(g service.SkippedGroup) *pb.SkippedGroup {
			return &pb.SkippedGroup{Group: g.Group, Why: service.ValidText(g.Why)}
		}),
	}, toConnect(err)
}

func (p *rpc) SetAutoMoves(ctx context.Context, m *pb.SetAutoMovesRequest) (*pb.SetAutoMovesResponse, error) {
	return &pb.SetAutoMovesResponse{}, toConnect(p.svc.SetAutoMoves(ctx, m.On))
}

func (p *rpc) SetTied(ctx context.Context, m *pb.SetTiedRequest) (*pb.SetTiedResponse, error) {
	return &pb.SetTiedResponse{}, toConnect(p.svc.SetTied(ctx, m.Group, m.Tied))
}

package server

import (
	"context"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/protocol/specpb"
)

func (p *rpc) ReleaseStatus(ctx context.Context, _ *pb.ReleaseStatusRequest) (*pb.ReleaseStatusResponse, error) {
	s, err := p.svc.ReleaseStatus(ctx)
	return &pb.ReleaseStatusResponse{
		Level: uint32(s.Level), Newest: uint32(s.Newest), Held: s.Held, Behind: s.Behind,
		Nodes: each(s.Nodes, func(n service.NodeRelease) *pb.NodeRelease {
			return &pb.NodeRelease{
				Id: string(n.ID), Name: n.Name, Version: n.Version, Reachable: n.Reachable, Level: uint32(n.Level), NeededBy: n.NeededBy,
			}
		}),
	}, toConnect(err)
}

func (p *rpc) FinishUpgrade(ctx context.Context, _ *pb.FinishUpgradeRequest) (*pb.FinishUpgradeResponse, error) {
	return &pb.FinishUpgradeResponse{}, toConnect(p.svc.FinishUpgrade(ctx))
}

func (p *rpc) DrainNode(ctx context.Context, m *pb.DrainNodeRequest) (*pb.DrainNodeResponse, error) {
	r, err := p.svc.DrainNode(ctx, service.DrainRequest{Node: m.Node, Shrink: m.Shrink, Cancel: m.Cancel, AcceptLoss: m.AcceptLoss})
	return &pb.DrainNodeResponse{Group: r.Group, To: r.To, Left: uint32(r.Left), Done: r.Done}, toConnect(err)
}

func (p *rpc) PlaceLeader(ctx context.Context, m *pb.PlaceLeaderRequest) (*pb.PlaceLeaderResponse, error) {
	return &pb.PlaceLeaderResponse{}, toConnect(p.svc.PlaceLeader(ctx, m.Group, service.LeaderPlace{Node: m.Node, Zone: m.Zone}))
}

func (p *rpc) SetOnCrash(ctx context.Context, m *pb.SetOnCrashRequest) (*pb.SetOnCrashResponse, error) {
	return &pb.SetOnCrashResponse{}, toConnect(p.svc.SetOnCrash(ctx, m.Group, service.OnCrash(m.OnCrash)))
}

func (p *rpc) SetLimits(ctx context.Context, m *pb.SetLimitsRequest) (*pb.SetLimitsResponse, error) {
	return &pb.SetLimitsResponse{}, toConnect(p.svc.SetLimits(ctx, m.Group, specpb.Limits(m.Limits)))
}

func (p *rpc) SetQuota(ctx context.Context, m *pb.SetQuotaRequest) (*pb.SetQuotaResponse, error) {
	return &pb.SetQuotaResponse{}, toConnect(p.svc.SetQuota(ctx, m.Group, m.Quota))
}

package server

import (
	"context"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/protocol/specpb"
)

func (p *rpc) ReleaseStatus(ctx context.Context, _ *pb.ReleaseStatusRequest) (*pb.ReleaseStatusResponse, error) {
	releases, err := p.opt.releaseStatus.get()
	if err != nil {
		return nil, toConnect(err)
	}
	s, err := releases.ReleaseStatus(ctx)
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
	releases, err := p.opt.finishUpgrade.get()
	if err != nil {
		return nil, toConnect(err)
	}
	return &pb.FinishUpgradeResponse{}, toConnect(releases.FinishUpgrade(ctx))
}

func (p *rpc) DrainNode(ctx context.Context, m *pb.DrainNodeRequest) (*pb.DrainNodeResponse, error) {
	drainer, err := p.opt.drainer.get()
	if err != nil {
		return nil, toConnect(err)
	}
	r, err := drainer.DrainNode(ctx, service.DrainRequest{Node: m.Node, Shrink: m.Shrink, Cancel: m.Cancel, AcceptLoss: m.AcceptLoss})
	return &pb.DrainNodeResponse{Group: r.Group, To: r.To, Left: uint32(r.Left), Done: r.Done}, toConnect(err)
}

func (p *rpc) PlaceLeader(ctx context.Context, m *pb.PlaceLeaderRequest) (*pb.PlaceLeaderResponse, error) {
	placer, err := p.opt.leaderPlacer.get()
	if err != nil {
		return nil, toConnect(err)
	}
	return &pb.PlaceLeaderResponse{}, toConnect(placer.PlaceLeader(ctx, m.Group, service.LeaderPlace{Node: m.Node, Zone: m.Zone}))
}

func (p *rpc) SetOnCrash(ctx context.Context, m *pb.SetOnCrashRequest) (*pb.SetOnCrashResponse, error) {
	policies, err := p.opt.crashPolicies.get()
	if err != nil {
		return nil, toConnect(err)
	}
	return &pb.SetOnCrashResponse{}, toConnect(policies.SetOnCrash(ctx, m.Group, service.OnCrash(m.OnCrash)))
}

func (p *rpc) SetLimits(ctx context.Context, m *pb.SetLimitsRequest) (*pb.SetLimitsResponse, error) {
	setter, err := p.opt.limitSetter.get()
	if err != nil {
		return nil, toConnect(err)
	}
	return &pb.SetLimitsResponse{}, toConnect(setter.SetLimits(ctx, m.Group, specpb.Limits(m.Limits)))
}

func (p *rpc) SetQuota(ctx context.Context, m *pb.SetQuotaRequest) (*pb.SetQuotaResponse, error) {
	quotas, err := p.opt.quotas.get()
	if err != nil {
		return nil, toConnect(err)
	}
	return &pb.SetQuotaResponse{}, toConnect(quotas.SetQuota(ctx, m.Group, m.Quota))
}

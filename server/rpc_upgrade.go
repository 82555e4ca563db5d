package server

import (
	"context"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
)

func (p *rpc) Upgrade(ctx context.Context, m *pb.UpgradeRequest) (*pb.UpgradeResponse, error) {
	return p.upgradeMachine(ctx, m, false)
}

func (p *rpc) TryUpgrade(ctx context.Context, m *pb.UpgradeRequest) (*pb.UpgradeResponse, error) {
	return p.upgradeMachine(ctx, m, true)
}

func (p *rpc) upgradeMachine(ctx context.Context, m *pb.UpgradeRequest, dryRun bool) (*pb.UpgradeResponse, error) {
	o := service.UpgradeOptions{DropFields: m.DropFields, DryRun: dryRun, Replay: m.Replay, AcceptFrom: m.AcceptFrom}
	rep, err := p.opt.upgrader.UpgradeWith(ctx, m.Group, m.Machine, o)
	if err != nil {
		return nil, toConnect(err)
	}
	out := &pb.UpgradeResponse{Name: rep.Name, Version: rep.Version, Number: rep.Number, Untried: each(rep.Untried, text), Kept: service.ValidText(rep.Kept)}
	if t := rep.Trial; t != nil {
		out.Trial = &pb.TrialReport{
			FieldsCompared: t.FieldsCompared, InvariantChecked: t.InvariantChecked, Migrated: t.Migrated, Faults: t.Faults,
			Commands: uint32(t.Commands), Differing: uint32(t.Differing), Differences: t.Differences, FirstDiffering: t.FirstDiffering,
		}
	}
	return out, nil
}

func (p *rpc) Resolve(ctx context.Context, m *pb.ResolveRequest) (*pb.ResolveResponse, error) {
	r := service.Resolution{At: m.At, Skip: m.Skip, Upgrade: m.Upgrade, AcceptLoss: m.AcceptLoss}
	return &pb.ResolveResponse{}, toConnect(p.opt.upgrader.ResolveDropping(ctx, m.Group, r, m.DropFields))
}

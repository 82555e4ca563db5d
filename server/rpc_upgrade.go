package server

import (
	"context"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func (p *rpc) Upgrade(ctx context.Context, m *pb.UpgradeRequest) (*pb.UpgradeResponse, error) {
	return p.upgradeMachine(ctx, m, false)
}

func (p *rpc) TryUpgrade(ctx context.Context, m *pb.UpgradeRequest) (*pb.UpgradeResponse, error) {
	return p.upgradeMachine(ctx, m, true)
}

func (p *rpc) upgradeMachine(ctx context.Context, m *pb.UpgradeRequest, dryRun bool) (_ *pb.UpgradeResponse, err error) {
	var rep service.UpgradeReport
	switch u, ok := p.svc.(service.Upgrader); {
	case ok:
		rep, err = u.UpgradeWith(ctx, m.Group, m.Machine, service.UpgradeOptions{DropFields: m.DropFields, DryRun: dryRun, Replay: m.Replay, AcceptFrom: m.AcceptFrom})
	case dryRun, m.Replay:
		err = engine.ErrUnsupported.Because("this node has no dry run of an upgrade, and no replay")
	default:
		rep, err = p.svc.Upgrade(ctx, m.Group, m.Machine)
	}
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

func (p *rpc) Resolve(ctx context.Context, m *pb.ResolveRequest) (_ *pb.ResolveResponse, err error) {
	r := service.Resolution{At: m.At, Skip: m.Skip, Upgrade: m.Upgrade, AcceptLoss: m.AcceptLoss}
	if u, ok := p.svc.(service.Upgrader); ok {
		err = u.ResolveDropping(ctx, m.Group, r, m.DropFields)
	} else {
		err = p.svc.Resolve(ctx, m.Group, r)
	}
	return &pb.ResolveResponse{}, toConnect(err)
}

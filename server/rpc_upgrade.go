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
	o := service.UpgradeOptions{DropFields: m.DropFields, DryRun: dryRun, Replay: m.Replay, AcceptFrom: m.AcceptFrom, AllowDowngrade: m.AllowDowngrade}
	rep, err := p.svc.Upgrade(ctx, m.Group, m.Machine, o)
	if err != nil {
		return nil, toConnect(err)
	}
	out := &pb.UpgradeResponse{Name: rep.Name, Version: rep.Version, Number: rep.Number, Untried: each(rep.Untried, text), Kept: service.ValidText(rep.Kept)}
	if t := rep.Trial; t != nil {
		out.Trial = &pb.TrialReport{
			FieldsCompared: t.FieldsCompared, InvariantChecked: t.InvariantChecked, Migrated: t.Migrated, Faults: t.Faults,
			Commands: uint32(t.Commands), Differing: uint32(t.Differing), Differences: t.Differences, FirstDiffering: t.FirstDiffering,
			NewSteps: uint32(t.NewSteps), Reloaded: t.Reloaded, Warnings: t.Warnings,
		}
		if p := t.Pause; p != nil {
			out.Trial.Pause = &pb.UpgradePause{Copy: int64(p.Copy), Steps: int64(p.Steps), Invariant: int64(p.Invariant)}
		}
	}
	return out, nil
}

func (p *rpc) Resolve(ctx context.Context, m *pb.ResolveRequest) (*pb.ResolveResponse, error) {
	r := service.Resolution{At: m.At, Skip: m.Skip, Upgrade: m.Upgrade, AcceptLoss: m.AcceptLoss, AllowDowngrade: m.AllowDowngrade}
	return &pb.ResolveResponse{}, toConnect(p.svc.Resolve(ctx, m.Group, r, m.DropFields...))
}

func (p *rpc) Revert(ctx context.Context, m *pb.RevertRequest) (*pb.RevertResponse, error) {
	rep, err := p.svc.Revert(ctx, m.Group, service.RevertOptions{From: m.FromMachine, DryRun: m.DryRun, AcceptLoss: m.AcceptLoss})
	if err != nil {
		return nil, toConnect(err)
	}
	out := &pb.RevertResponse{FromMachine: rep.From, ToMachine: rep.To, Number: rep.Number, Saved: unixNano(rep.Saved), Discarded: rep.Discarded}
	if !m.DryRun {
		out.Begins = tokenPB(rep.Begins)
		out.Kept, out.KeptNumber, out.NotKept = service.ValidText(rep.Kept), rep.KeptNumber, service.ValidText(rep.NotKept)
		out.NotTried = service.ValidText(rep.NotTried)
	}
	return out, nil
}

func trialPB(t *service.TrialStatus) *pb.TrialStatus {
	if t == nil {
		return nil
	}
	return &pb.TrialStatus{Machine: service.ValidText(t.Machine), Stage: t.Stage, Bytes: t.Bytes}
}

func keptPB(k *service.KeptStatus) *pb.KeptStatus {
	if k == nil {
		return nil
	}
	return &pb.KeptStatus{File: service.ValidText(k.File), Error: service.ValidText(k.Err)}
}

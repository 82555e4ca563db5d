package server

import (
	"context"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
)

func (p *rpc) SetLeaderZones(ctx context.Context, m *pb.SetLeaderZonesRequest) (*pb.SetLeaderZonesResponse, error) {
	return &pb.SetLeaderZonesResponse{}, toConnect(p.svc.SetLeaderZones(ctx, m.Zones))
}

func (p *rpc) SetStandby(ctx context.Context, m *pb.SetStandbyRequest) (*pb.SetStandbyResponse, error) {
	return &pb.SetStandbyResponse{}, toConnect(p.svc.SetStandby(ctx, m.Zones, m.KeepTied))
}

func (p *rpc) TakeOver(ctx context.Context, m *pb.TakeOverRequest) (*pb.TakeOverResponse, error) {
	r, err := p.svc.TakeOver(ctx, m.AcceptLoss)
	return &pb.TakeOverResponse{Out: r.Out, Groups: each(r.Groups, func(g service.TakenGroup) *pb.TakenGroup {
		out := &pb.TakenGroup{Name: g.Name, Outcome: string(g.Outcome), Survivors: g.Survivors, Number: g.Number}
		out.SilenceNs, out.OrLater = int64(g.Silence), g.OrLater
		if !g.Time.IsZero() {
			out.TimeNs = g.Time.UnixNano()
		}
		return out
	})}, toConnect(err)
}

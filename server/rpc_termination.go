package server

import (
	"context"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
)

func (p *rpc) ReserveTermination(ctx context.Context, m *pb.ReserveTerminationRequest) (*pb.ReserveTerminationResponse, error) {
	reserver, err := p.opt.reserver.get()
	if err != nil {
		return nil, toConnect(err)
	}
	obstacles, err := reserver.ReserveTermination(ctx, m.Node, time.Duration(m.DurationNs))
	return &pb.ReserveTerminationResponse{Obstacles: each(obstacles, service.ValidText)}, toConnect(err)
}

func (p *rpc) ReleaseTermination(ctx context.Context, m *pb.ReleaseTerminationRequest) (*pb.ReleaseTerminationResponse, error) {
	reserver, err := p.opt.reserver.get()
	if err != nil {
		return nil, toConnect(err)
	}
	return &pb.ReleaseTerminationResponse{}, toConnect(reserver.ReleaseTermination(ctx, m.Node))
}

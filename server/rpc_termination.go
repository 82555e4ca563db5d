package server

import (
	"context"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
)

func (p *rpc) ReserveTermination(ctx context.Context, m *pb.ReserveTerminationRequest) (*pb.ReserveTerminationResponse, error) {
	obstacles, err := p.svc.ReserveTermination(ctx, m.Node, time.Duration(m.DurationNs))
	return &pb.ReserveTerminationResponse{Obstacles: each(obstacles, service.ValidText)}, toConnect(err)
}

func (p *rpc) ReleaseTermination(ctx context.Context, m *pb.ReleaseTerminationRequest) (*pb.ReleaseTerminationResponse, error) {
	return &pb.ReleaseTerminationResponse{}, toConnect(p.svc.ReleaseTermination(ctx, m.Node))
}

package framework

import (
	"context"

	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/service"
)

// Events implements peerpb.PeerServer.
func (s *peerService) Events(ctx context.Context, r *peerpb.EventsRequest) (*peerpb.EventsReply, error) {
	g, err := s.group(r.Group)
	if err != nil {
		return nil, peer.WireStatus(err)
	}
	q, err := peer.EventQueryFromWire(r)
	if err != nil {
		return nil, peer.WireStatus(err)
	}
	ctx, end := s.whileWaiting(ctx)
	defer end()
	page, err := g.NextEvents(ctx, q)
	return peer.EventPageToWire(page), peer.WireStatus(err)
}

// AwaitCalls implements peerpb.PeerServer.
func (s *peerService) AwaitCalls(ctx context.Context, r *peerpb.CallsRequest) (*peerpb.CallsReply, error) {
	g, err := s.group(r.Group)
	if err != nil {
		return nil, peer.WireStatus(err)
	}
	ctx, end := s.whileWaiting(ctx)
	defer end()
	ends, err := g.AwaitCalls(ctx, peer.CallsFromWire(r))
	return peer.CallEndsToWire(ends...), peer.WireStatus(err)
}

// GiveUp implements peerpb.PeerServer.
func (s *peerService) GiveUp(ctx context.Context, r *peerpb.CallsRequest) (*peerpb.CallsReply, error) {
	g, err := s.group(r.Group)
	if err != nil {
		return nil, peer.WireStatus(err)
	}
	end, err := g.GiveUp(ctx, peer.CallsFromWire(r))
	return peer.CallEndsToWire(end), peer.WireStatus(err)
}

// KeepAlive implements peerpb.PeerServer.
func (s *peerService) KeepAlive(ctx context.Context, r *peerpb.SessionRequest) (*peerpb.Empty, error) {
	g, err := s.group(r.Group)
	if err != nil {
		return nil, peer.WireStatus(err)
	}
	var id service.SessionID
	copy(id[:], r.Id)
	return &peerpb.Empty{}, peer.WireStatus(g.KeepAlive(ctx, id, service.Owner(r.Owner)))
}

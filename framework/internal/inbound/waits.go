package inbound

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
	"google.golang.org/grpc"
)

// Events implements peerpb.PeerServer.
func (s *Server) Events(ctx context.Context, r *peerpb.EventsRequest) (*peerpb.EventsReply, error) {
	return replyWith(s, r.Group, func(g *replica.Group) (*peerpb.EventsReply, error) {
		q, err := peer.EventQueryFromWire(r)
		if err != nil {
			return nil, err
		}
		ctx, end := s.whileWaiting(ctx)
		defer end()
		page, err := g.NextEvents(ctx, q)
		return peer.EventPageToWire(page), err
	})
}

// AwaitCalls implements peerpb.PeerServer.
func (s *Server) AwaitCalls(ctx context.Context, r *peerpb.CallsRequest) (*peerpb.CallsReply, error) {
	return replyWith(s, r.Group, func(g *replica.Group) (*peerpb.CallsReply, error) {
		ctx, end := s.whileWaiting(ctx)
		defer end()
		ends, err := g.AwaitCalls(ctx, peer.CallsFromWire(r))
		return peer.CallEndsToWire(ends...), err
	})
}

// WaitIndex implements peerpb.PeerServer.
func (s *Server) WaitIndex(ctx context.Context, q *peerpb.WaitRequest) (*peerpb.WaitReply, error) {
	return replyWith(s, q.Group, func(g *replica.Group) (*peerpb.WaitReply, error) {
		ctx, end := s.whileWaiting(ctx)
		defer end()
		now, err := g.WaitAfter(ctx, service.Token{Number: q.After})
		return &peerpb.WaitReply{Number: now.Number}, err
	})
}

// whileWaiting returns the context for a wait. It ends with this node, and a little before the caller's
// deadline, so that the caller gets the state reached so far instead of an error.
func (s *Server) whileWaiting(ctx context.Context) (_ context.Context, end func()) {
	var cancel context.CancelFunc
	if d, ok := ctx.Deadline(); ok {
		ctx, cancel = context.WithDeadline(ctx, d.Add(-time.Until(d)/20))
	} else {
		ctx, cancel = context.WithCancel(ctx)
	}
	stop := context.AfterFunc(s.cfg.Running, cancel)
	return ctx, func() { stop(); cancel() }
}

// Tail implements peerpb.PeerServer.
func (s *Server) Tail(q *peerpb.TailRequest, stream grpc.ServerStreamingServer[peerpb.TailBatch]) error {
	return s.with(q.Group, func(g *replica.Group) error {
		return g.TailFrom(stream.Context(), service.Token{Number: q.From}, func(e service.TailEntry) error {
			return stream.Send(&peerpb.TailBatch{Entries: []*peerpb.TailEntry{{Number: e.Number, TimeNs: e.Time.UnixNano(), Data: e.Data}}})
		})
	})
}

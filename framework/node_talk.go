package framework

import (
	"context"
	"errors"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

// This file takes the requests for what a machine says later, events and answers, to a replica.

var (
	_ service.EventSource = (*Node)(nil)
	_ service.Callers     = (*Node)(nil)
)

// NextEvents implements service.EventSource.
func (n *Node) NextEvents(ctx context.Context, group string, q service.EventQuery) (service.EventPage, error) {
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return service.EventPage{}, err
	}
	page, err := waitOnReplica(ctx, n, t, q.Client, remoteWaitsMax,
		func(ctx context.Context, g *replica.Group) (service.EventPage, error) { return g.NextEvents(ctx, q) },
		func(ctx context.Context, p *peer.Peer) (service.EventPage, error) {
			return p.NextEvents(ctx, t.info.ID, q)
		})
	if errors.Is(err, engine.ErrDeadline) && q.After != (service.EventPosition{}) {
		return service.EventPage{Position: q.After}, nil
	}
	return page, n.followError(ctx, t, q.After.History, err)
}

// AwaitCalls implements service.Callers.
func (n *Node) AwaitCalls(ctx context.Context, group string, c service.Calls) ([]service.CallEnd, error) {
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return nil, err
	}
	var unknown []service.CallEnd
	known := func(ends []service.CallEnd, err error) ([]service.CallEnd, error) {
		rest := slices.DeleteFunc(slices.Clone(ends), func(e service.CallEnd) bool { return e.How == service.Unknown })
		if len(ends) > 0 && len(rest) == 0 {
			unknown, err = unknownToAll(unknown, ends), engine.ErrCompacted // another replica may know them
		}
		return rest, err
	}
	places := remoteWaitsMax
	if c.NoWait {
		places += remoteGlancesMax
	}
	ends, err := waitOnReplica(ctx, n, t, c.Client, places,
		func(ctx context.Context, g *replica.Group) ([]service.CallEnd, error) {
			return known(g.AwaitCalls(ctx, c))
		},
		func(ctx context.Context, p *peer.Peer) ([]service.CallEnd, error) {
			r, err := p.AwaitCalls(ctx, peer.CallsToWire(t.info.ID, c))
			return known(peer.CallEndsFromWire(r), p.CallError(err, false, false))
		})
	switch {
	case errors.Is(err, engine.ErrCompacted):
		return unknown, nil
	case errors.Is(err, engine.ErrDeadline):
		return nil, nil
	}
	return ends, n.followError(ctx, t, c.History, err)
}

// unknownToAll narrows the calls that earlier replicas did not know to those that the next one does not
// know either. If that leaves none, no replica can serve the request, so it keeps them.
func unknownToAll(earlier, next []service.CallEnd) []service.CallEnd {
	if earlier == nil {
		return next
	}
	both := slices.DeleteFunc(next, func(e service.CallEnd) bool {
		return !slices.ContainsFunc(earlier, func(o service.CallEnd) bool { return o.Number == e.Number })
	})
	if len(both) == 0 {
		return earlier
	}
	return both
}

// GiveUp implements service.Callers.
func (n *Node) GiveUp(ctx context.Context, group string, c service.Calls) (service.CallEnd, error) {
	return askLeader(ctx, n, group, true,
		func(g *replica.Group) (service.CallEnd, error) { return g.GiveUp(ctx, c) },
		func(ctx context.Context, p *peer.Peer, id engine.UUID) (end service.CallEnd, err error) {
			r, err := p.GiveUp(ctx, peer.CallsToWire(id, c))
			if ends := peer.CallEndsFromWire(r); len(ends) > 0 {
				end = ends[0]
			}
			return end, err
		})
}

// KeepAlive implements service.Callers.
func (n *Node) KeepAlive(ctx context.Context, group string, session service.SessionID, owner service.Owner) error {
	_, err := askLeader(ctx, n, group, false,
		func(g *replica.Group) (*peerpb.Empty, error) { return nil, g.KeepAlive(ctx, session, owner) },
		func(ctx context.Context, p *peer.Peer, id engine.UUID) (*peerpb.Empty, error) {
			return p.KeepAlive(ctx, &peerpb.SessionRequest{Group: id[:], Id: session[:], Owner: uint64(owner)})
		})
	return err
}

// Events implements peerpb.PeerServer.
func (s *peerService) Events(ctx context.Context, r *peerpb.EventsRequest) (*peerpb.EventsReply, error) {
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
func (s *peerService) AwaitCalls(ctx context.Context, r *peerpb.CallsRequest) (*peerpb.CallsReply, error) {
	return replyWith(s, r.Group, func(g *replica.Group) (*peerpb.CallsReply, error) {
		ctx, end := s.whileWaiting(ctx)
		defer end()
		ends, err := g.AwaitCalls(ctx, peer.CallsFromWire(r))
		return peer.CallEndsToWire(ends...), err
	})
}

// GiveUp implements peerpb.PeerServer.
func (s *peerService) GiveUp(ctx context.Context, r *peerpb.CallsRequest) (*peerpb.CallsReply, error) {
	return replyWith(s, r.Group, func(g *replica.Group) (*peerpb.CallsReply, error) {
		end, err := g.GiveUp(ctx, peer.CallsFromWire(r))
		return peer.CallEndsToWire(end), err
	})
}

// KeepAlive implements peerpb.PeerServer.
func (s *peerService) KeepAlive(ctx context.Context, r *peerpb.SessionRequest) (*peerpb.Empty, error) {
	var id service.SessionID
	copy(id[:], r.Id)
	return &peerpb.Empty{}, s.with(r.Group, func(g *replica.Group) error { return g.KeepAlive(ctx, id, service.Owner(r.Owner)) })
}

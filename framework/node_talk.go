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
			return known(peer.CallEndsFromWire(r), peer.CallError(p.Node, err, false, false))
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

// waitOnReplica waits on this node's replica. If there is none, or it lacks what is asked for, it tries
// the others in turn. The error is ErrCompacted if one has said so, and none knew better.
func waitOnReplica[A any](ctx context.Context, n *Node, t target, client string, places int,
	local func(context.Context, *replica.Group) (A, error), remote func(context.Context, *peer.Peer) (A, error),
) (a A, err error) {
	err = engine.ErrNoQuorum.Because("no node of group %q can be reached", t.info.Name)
	if t.local != nil {
		if a, err = local(ctx, t.local); !errors.Is(err, engine.ErrNotLeader) && !errors.Is(err, engine.ErrCompacted) && !errors.Is(err, engine.ErrMachineDown) {
			return a, err
		}
	}
	if !n.remoteWaits.enter(client, places) {
		return a, engine.ErrBusy.Because("this node passes on too many waits of this client: end some, or use a node with a replica of group %q", t.info.Name)
	}
	defer n.remoteWaits.leave(client)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)()
	for _, id := range n.gossip.PresentFirst(t.info.Placed) {
		if id == n.cfg.ID || t.local != nil && n.gossip.Gone(id) {
			continue
		}
		var answer A
		failure := n.others.Await(ctx, id, func(ctx context.Context, p *peer.Peer) (err error) {
			answer, err = remote(ctx, p)
			return err
		})
		if n.ctx.Err() != nil {
			return a, engine.ErrStopped
		}
		if !helpsElsewhere(failure) {
			return answer, failure
		}
		if !errors.Is(err, engine.ErrCompacted) && !mayRetryElsewhere(failure) {
			err = failure
		}
	}
	return a, err
}

// helpsElsewhere reports whether a wait that has failed on one replica may succeed on another.
func helpsElsewhere(err error) bool {
	return mayRetryElsewhere(err) || slices.ContainsFunc([]error{engine.ErrCompacted, engine.ErrNoQuorum, engine.ErrMachineDown, engine.ErrUnsupported},
		func(kind error) bool { return errors.Is(err, kind) })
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

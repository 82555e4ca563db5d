package framework

import (
	"context"
	"errors"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// TailFrom implements Service.
func (n *Node) TailFrom(ctx context.Context, group string, from service.Token, each func(service.TailEntry) error) error {
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return err
	}
	var stopped error // the error of the caller's function, passed on unchanged
	pass := func(e service.TailEntry) error {
		from.Number, stopped = e.Number+1, each(e)
		return stopped
	}
	if t.Local != nil {
		err = t.Local.TailFrom(ctx, from, pass)
	}
	if t.Local == nil || stopped == nil && errors.Is(err, engine.ErrNotLeader) {
		err = n.router.FollowRemote(ctx, t, from.History, func(ctx context.Context, p *peer.Peer, now service.Token) error {
			if from.Number == 0 {
				from.Number = now.Number + 1
			}
			err := p.TailGroup(ctx, t.Info.ID, from.Number, func(e service.TailEntry) error {
				e.History = now.History
				return pass(e)
			})
			if stopped != nil {
				return nil
			}
			return err
		})
	}
	switch {
	case stopped != nil:
		return stopped
	case ctx.Err() != nil:
		return ctx.Err()
	}
	return n.followError(ctx, t, from.History, err)
}

// WaitAfter implements Service.
func (n *Node) WaitAfter(ctx context.Context, group string, after service.Token) (service.Token, error) {
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return service.Token{}, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)()
	now, err := n.router.WaitAfter(ctx, t, after)
	return now, n.followError(ctx, t, after.History, err)
}

// followError is the error for a caller that has followed a group. A replica that stops because its
// group was destroyed must not say ErrStopped: clients would continue on another node, and perhaps
// in a new group of the same name.
func (n *Node) followError(ctx context.Context, t router.Target, seen engine.UUID, err error) error {
	if errors.Is(err, engine.ErrNoQuorum) { // the replicas may have heard of the group's end before this node
		limited, cancel := context.WithTimeout(ctx, n.cfg.CallTimeout/2)
		n.catalogue.Fetch(limited)
		cancel()
	}
	v, id := n.views.Get(), t.Info.ID
	// A tombstone lasts only until all replicas of the group are removed.
	if err != nil && v.ByID[id] == nil && (v.State.Tombstone(id) != nil || n.replicas.Get(id) == nil) {
		return engine.ErrNoSuchGroup.Because("group %q was destroyed", t.Info.Name)
	}
	if seen != (engine.UUID{}) { // a wait that has timed out needs the right error too
		err = n.catalogue.ConfirmEnded(context.WithoutCancel(ctx), t, seen, err)
	}
	return n.router.ClientError(err)
}

// NextEvents implements Service.
func (n *Node) NextEvents(ctx context.Context, group string, q service.EventQuery) (service.EventPage, error) {
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return service.EventPage{}, err
	}
	page, err := router.WaitOnReplica(ctx, n.router, t, q.Client, router.RemoteWaitsMax,
		func(ctx context.Context, g *replica.Group) (service.EventPage, error) { return g.NextEvents(ctx, q) },
		func(ctx context.Context, p *peer.Peer) (service.EventPage, error) {
			return p.NextEvents(ctx, t.Info.ID, q)
		})
	if errors.Is(err, engine.ErrDeadline) && q.After != (service.EventPosition{}) {
		return service.EventPage{Position: q.After}, nil
	}
	return page, n.followError(ctx, t, q.After.History, err)
}

// AwaitCalls implements Service.
func (n *Node) AwaitCalls(ctx context.Context, group string, c service.Calls) ([]service.CallEnd, error) {
	t, err := n.catalogue.Resolve(ctx, group)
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
	slots := router.RemoteWaitsMax
	if c.NoWait {
		slots += router.RemotePollsMax
	}
	ends, err := router.WaitOnReplica(ctx, n.router, t, c.Client, slots,
		func(ctx context.Context, g *replica.Group) ([]service.CallEnd, error) {
			return known(g.AwaitCalls(ctx, c))
		},
		func(ctx context.Context, p *peer.Peer) ([]service.CallEnd, error) {
			r, err := p.AwaitCalls(ctx, peer.CallsToWire(t.Info.ID, c))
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

// GiveUp implements Service.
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

// KeepAlive implements Service.
func (n *Node) KeepAlive(ctx context.Context, group string, session service.SessionID, owner service.Owner) error {
	_, err := askLeader(ctx, n, group, false,
		func(g *replica.Group) (*peerpb.Empty, error) { return nil, g.KeepAlive(ctx, session, owner) },
		func(ctx context.Context, p *peer.Peer, id engine.UUID) (*peerpb.Empty, error) {
			return p.KeepAlive(ctx, &peerpb.SessionRequest{Group: id[:], Id: session[:], Owner: uint64(owner)})
		})
	return err
}

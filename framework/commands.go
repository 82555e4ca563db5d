package framework

import (
	"context"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// resolveForCommand finds the group for a client's command. It refuses the system group, to which
// only the framework itself may send commands.
func (n *Node) resolveForCommand(ctx context.Context, group string) (router.Target, error) {
	t, err := n.catalogue.Resolve(ctx, group)
	if err == nil && t.Info.System {
		return t, engine.ErrDenied.Because("the system group takes no commands from clients")
	}
	return t, err
}

// Propose implements Service.
func (n *Node) Propose(ctx context.Context, group string, c service.Command) (service.Receipt, error) {
	ctx, watch := n.reporter.begin(ctx, group)
	ended := watch.add(observedCommand(&c))
	if ended == nil {
		return n.proposeIn(ctx, group, c)
	}
	c.Measure = true
	r, err := n.proposeIn(ctx, group, c)
	ended(r.Token, r.Stages, err)
	return r, err
}

func (n *Node) proposeIn(ctx context.Context, group string, c service.Command) (service.Receipt, error) {
	t, err := n.resolveForCommand(ctx, group)
	if err == nil {
		err = n.links.Refusal(t.Info.ID)
	}
	if err == nil && hasKey(c) {
		err = n.CheckKeys(ctx)
	}
	if err != nil {
		return service.Receipt{}, err
	}
	return n.router.Propose(ctx, t, c)
}

// ProposeAsync implements Service.
func (n *Node) ProposeAsync(parent context.Context, group string, cs []service.Command, done func(i int, r service.Receipt, err error)) {
	ctx, watch := n.reporter.begin(parent, group)
	watched, ended := watch.addCommands(cs, done)
	b := router.CommandBatch{Requests: watched, Done: ended}
	doubtsKeys := slices.ContainsFunc(cs, hasKey) && !n.HonorsKeys()
	if t, ok := n.router.Lookup(group); ok && !t.Info.System && !doubtsKeys {
		if err := n.links.Refusal(t.Info.ID); err != nil {
			b.Fail(err)
			return
		}
		n.router.ProposeAll(ctx, t, b)
		return
	}
	go func() { // rare: the node may have to ask other nodes about the group
		t, err := n.resolveForCommand(ctx, group)
		if err == nil && doubtsKeys {
			err = n.CheckKeys(ctx)
		}
		if err != nil {
			b.Fail(err)
			return
		}
		n.router.ProposeAll(ctx, t, b)
	}()
}

// OpenSession implements Service.
func (n *Node) OpenSession(ctx context.Context, group string, id service.SessionID, o service.SessionOptions) error {
	if o.Timeout != 0 { // a group at a lower level would ignore it
		if err := n.views.Get().NeedsLevel("a session with a timeout", level.Callers); err != nil {
			return err
		}
	}
	q := &peerpb.SessionRequest{Id: id[:], Ordered: o.Ordered, Owner: uint64(o.Owner), TimeoutNs: int64(o.Timeout), Name: []byte(o.Name)}
	ctx, watch := n.reporter.begin(ctx, group)
	ended := watch.add(observedRequest{kind: "write", name: "open-session"}) // a new client's first command waits here
	err := n.session(ctx, group, q, func(g *replica.Group) error { return g.OpenSession(ctx, id, o) })
	if ended != nil {
		ended(service.Token{}, service.Stages{}, err)
	}
	return err
}

// CloseSession implements Service.
func (n *Node) CloseSession(ctx context.Context, group string, id service.SessionID, owner service.Owner) error {
	q := &peerpb.SessionRequest{Id: id[:], Close: true, Owner: uint64(owner)}
	return n.session(ctx, group, q, func(g *replica.Group) error { return g.CloseSessionAs(ctx, id, owner) })
}

func (n *Node) session(ctx context.Context, group string, q *peerpb.SessionRequest, local func(*replica.Group) error) error {
	_, err := askLeader(ctx, n, group, true,
		func(g *replica.Group) (*peerpb.Empty, error) { return nil, local(g) },
		func(ctx context.Context, p *peer.Peer, id engine.UUID) (*peerpb.Empty, error) {
			q.Group = id[:]
			return p.Session(ctx, q)
		})
	return err
}

// askLeader executes a request about a session on the group's leader. It must be safe to repeat. The
// function "remote" returns gRPC's error.
func askLeader[A any](ctx context.Context, n *Node, group string, changes bool,
	local func(*replica.Group) (A, error), remote func(context.Context, *peer.Peer, engine.UUID) (A, error),
) (none A, _ error) {
	t, err := n.resolveForCommand(ctx, group)
	if err != nil {
		return none, err
	}
	return router.ToLeader(ctx, n.router, t, local, func(p *peer.Peer) (A, error) {
		return peer.AskLeader(ctx, n.peerCalls.Peers, t.Info.ID, p.Node, true, func(ctx context.Context) (A, error) {
			ctx, sent := peer.WatchSent(ctx)
			a, err := remote(ctx, p, t.Info.ID)
			return a, p.CallError(err, changes, sent.Load())
		})
	})
}

// HonorsKeys implements Service.
func (n *Node) HonorsKeys() bool { return n.views.Get().State.FeatureLevel() >= level.IdempotencyKeys }

// CheckKeys implements Service. Another node may have honored the same key before this one has heard of the level.
func (n *Node) CheckKeys(ctx context.Context) error {
	if !n.HonorsKeys() && !n.catalogue.Renew(ctx) {
		return engine.ErrNoQuorum.Because("the group system cannot say now whether the cluster honors idempotency keys; retry")
	}
	return n.views.Get().NeedsLevel("an idempotency key", level.IdempotencyKeys)
}

func hasKey(c service.Command) bool { return c.Key.Name != "" }

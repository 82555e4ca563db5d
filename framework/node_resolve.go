package framework

import (
	"context"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

// Resolve implements Service.
func (n *Node) Resolve(ctx context.Context, group string, r service.Resolution) error {
	return n.ResolveDropping(ctx, group, r, nil)
}

// ResolveDropping implements service.Upgrader.
func (n *Node) ResolveDropping(ctx context.Context, group string, r service.Resolution, fields []string) error {
	limit := changeTimeout
	if r.Upgrade != "" {
		limit = replaceTimeout
	}
	ctx, cancel := withDefaultTimeout(ctx, limit)
	defer cancel()
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return err
	}
	_, err = route(ctx, n.router, t,
		func(g *replica.Group) (struct{}, error) {
			return struct{}{}, n.coordinator.resolve(ctx, t.info.ID, g, r, fields)
		},
		func(p *peer.Peer) (struct{}, error) {
			ctx, sent := peer.WatchSent(ctx)
			_, err := p.Resolve(ctx, &peerpb.ResolveRequest{Group: t.info.ID[:], At: r.At, Skip: r.Skip, Upgrade: r.Upgrade, DropFields: fields})
			return struct{}{}, peer.CallError(p.Node, err, true, sent.Load())
		})
	return n.router.clientError(err)
}

// resolve runs on the leader. If the group is to continue with another version of its state
// machine, this node and every other reachable member try that version first. If one of them
// refuses it, nothing is committed.
func (co *coordinator) resolve(ctx context.Context, id engine.UUID, g *replica.Group, r service.Resolution, drop []string) error {
	if _, err := g.CheckResolution(r); err != nil {
		return err
	}
	if r.Upgrade != "" {
		if _, err := co.tryMachine(ctx, g, &peerpb.MachineRequest{Group: id[:], Machine: r.Upgrade, At: r.At}, service.UpgradeOptions{DropFields: drop}); err != nil {
			return err
		}
	}
	return g.Resolve(ctx, r)
}

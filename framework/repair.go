package framework

import (
	"context"
	"encoding/json"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Resolve implements Service.
func (n *Node) Resolve(ctx context.Context, group string, r service.Resolution, dropFields ...string) error {
	limit := changeTimeout
	if r.Upgrade != "" {
		limit = replaceTimeout
	}
	ctx, cancel := router.WithDefaultTimeout(ctx, limit)
	defer cancel()
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return err
	}
	_, err = router.ToLeader(ctx, n.router, t,
		func(g *replica.Group) (struct{}, error) {
			return struct{}{}, n.rollout.Resolve(ctx, t.Info.ID, g, r, dropFields)
		},
		func(p *peer.Peer) (struct{}, error) {
			ctx, sent := peer.WatchSent(ctx)
			_, err := p.Resolve(ctx, &peerpb.ResolveRequest{
				Group: t.Info.ID[:], At: r.At, Skip: r.Skip, Upgrade: r.Upgrade, DropFields: dropFields, AcceptLoss: r.AcceptLoss,
				AllowDowngrade: r.AllowDowngrade, RefuseDowngrade: !r.AllowDowngrade,
			})
			return struct{}{}, p.CallError(err, true, sent.Load())
		})
	return n.router.ClientError(err)
}

// Rebuild implements Service.
func (n *Node) Rebuild(ctx context.Context, group, node string) error {
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return err
	}
	id, err := n.catalogue.NodeNamed(ctx, node)
	if err != nil {
		return n.router.ClientError(err)
	}
	_, err = router.ToLeader(ctx, n.router, t,
		func(g *replica.Group) (struct{}, error) {
			return struct{}{}, n.rollout.Rebuild(ctx, t.Info.ID, g, id)
		},
		func(p *peer.Peer) (struct{}, error) {
			_, err := p.Bulk.Rebuild(ctx, &peerpb.RebuildRequest{Group: t.Info.ID[:], Node: string(id)})
			return struct{}{}, p.CallError(err, false, false)
		})
	return err
}

// Accept implements Service.
func (n *Node) Accept(ctx context.Context, group string) error {
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return err
	}
	_, err = router.ToLeader(ctx, n.router, t,
		func(g *replica.Group) (struct{}, error) {
			return struct{}{}, n.rollout.Accept(ctx, t.Info.ID, g)
		},
		func(p *peer.Peer) (struct{}, error) {
			ctx, sent := peer.WatchSent(ctx)
			_, err := p.Bulk.AcceptState(ctx, &peerpb.AcceptRequest{Group: t.Info.ID[:]})
			return struct{}{}, p.CallError(err, true, sent.Load())
		})
	return n.router.ClientError(err)
}

// CheckStates implements Service.
func (n *Node) CheckStates(ctx context.Context, group string) (service.StateReport, error) {
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return service.StateReport{}, err
	}
	rep, err := router.ToLeader(ctx, n.router, t,
		func(g *replica.Group) (service.StateReport, error) { return g.CheckStates(ctx) },
		func(p *peer.Peer) (rep service.StateReport, err error) {
			reply, err := p.Bulk.CheckStates(ctx, &peerpb.CheckStatesRequest{Group: t.Info.ID[:]})
			if err != nil {
				return rep, p.CallError(err, false, false)
			}
			err = json.Unmarshal(reply.GetReport(), &rep)
			return rep, err
		})
	return rep, n.router.ClientError(err)
}

// Shrink implements Service.
func (n *Node) Shrink(ctx context.Context, group, node string) (service.ShrinkReport, error) {
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return service.ShrinkReport{}, err
	}
	id, err := n.catalogue.NodeNamed(ctx, node)
	if err != nil {
		return service.ShrinkReport{}, n.router.ClientError(err)
	}
	rep, err := n.shrinkOn(ctx, t.Info, id)
	return rep, n.router.ClientError(err)
}

func (n *Node) shrinkOn(ctx context.Context, group *service.GroupInfo, node engine.NodeID) (rep service.ShrinkReport, err error) {
	if node == n.cfg.ID {
		r := n.replicas.Get(group.ID)
		if r == nil {
			return rep, engine.ErrNoSuchNode.Because("node %q has no replica of group %q", n.cfg.Name, group.Name)
		}
		g, err := r.Running()
		if err != nil {
			return rep, err
		}
		return g.Shrink(ctx)
	}
	p, err := n.peerCalls.Peers.Get(node)
	if err != nil {
		return rep, err
	}
	reply, err := p.Bulk.Shrink(ctx, &peerpb.ShrinkRequest{Group: group.ID[:]})
	if err != nil {
		return rep, p.CallError(err, false, false)
	}
	err = json.Unmarshal(reply.GetReport(), &rep)
	return rep, err
}

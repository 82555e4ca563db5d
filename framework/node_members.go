package framework

import (
	"context"
	"strings"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

var (
	_ service.Drainer      = (*Node)(nil)
	_ service.LeaderPlacer = (*Node)(nil)
)

// ChangeMembership implements Service. After an interruption, the same call can be made
// again: it does what is still missing.
func (n *Node) ChangeMembership(ctx context.Context, group string, r service.ChangeRequest) error {
	return n.mover.change(ctx, group, changeTimeout, func(ctx context.Context, t target) error { return n.mover.changeIn(ctx, t, r) })
}

// Replace implements Service. It adds a learner, promotes it, and removes the old member,
// which may be dead or wiped. If ctx ends first, the cluster goes on by itself, and a
// second call waits for that. If both names are the same, and no other node had
// that name before, the node's own replica is replaced by an empty replica. A running replica
// keeps its data: a learner becomes a voter, and for a voter the result is ErrConflict.
func (n *Node) Replace(ctx context.Context, group, oldNode, newNode string, force bool) error {
	return n.mover.change(ctx, group, replaceTimeout, func(ctx context.Context, t target) error { return n.mover.replaceIn(ctx, t, oldNode, newNode, force) })
}

// Transfer implements Service.
func (n *Node) Transfer(ctx context.Context, group, toNode string) error {
	ctx, cancel := withDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return err
	}
	var to engine.NodeID
	if toNode != "" {
		if to, err = n.catalogue.nodeNamed(ctx, toNode); err != nil {
			return n.router.clientError(err)
		}
	}
	return n.router.clientError(n.mover.changeOnce(ctx, t, engine.Change{Node: to}, 0, false))
}

// DrainNode implements service.Drainer.
func (n *Node) DrainNode(ctx context.Context, r service.DrainRequest) (service.DrainReport, error) {
	ctx, cancel := withDefaultTimeout(ctx, replaceTimeout)
	defer cancel()
	n.catalogue.renew(ctx)
	rep, err := n.placer.Drain(ctx, r)
	return rep, n.router.clientError(err)
}

// PlaceLeader implements service.LeaderPlacer.
func (n *Node) PlaceLeader(ctx context.Context, group string, at service.LeaderPlace) error {
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return err
	}
	if err := n.views.Get().NeedsLevel("placing leaders", level.LeaderPlaces); err != nil {
		return err
	}
	cmd := catalogue.Command{Op: catalogue.OpPrefer, ID: t.info.ID, Zone: at.Zone}
	switch {
	case at.Node != "" && at.Zone != "":
		return engine.ErrInvalid.Because("a leader's place is a node or a zone, not both")
	case at.Zone != "":
		v, zones := n.views.Get(), strings.Split(at.Zone, ",")
		if err := v.State.CheckZones(zones); err != nil {
			return err
		}
		if err := v.NeedsLevel("an order of zones", level.Sites); err != nil && len(zones) > 1 {
			return err
		}
	case at.Node != "":
		if cmd.Target, err = n.catalogue.nodeNamed(ctx, at.Node); err != nil {
			return n.router.clientError(err)
		}
	}
	_, err = n.catalogue.change(ctx, cmd)
	return n.router.clientError(err)
}

package framework

import (
	"context"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// ChangeMembership implements Service. After an interruption, the same call can be made
// again: it does what is still missing.
func (n *Node) ChangeMembership(ctx context.Context, group string, r service.ChangeRequest) error {
	ctx, cancel := router.WithDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	return n.mover.ChangeMembership(ctx, group, r)
}

// Replace implements Service. It adds a learner, promotes it, and removes the old member,
// which may be dead or wiped. If ctx ends first, the cluster goes on by itself, and a
// second call waits for that. If both names are the same, and no other node had
// that name before, the node's own replica is replaced by an empty replica. A running replica
// keeps its data: a learner becomes a voter, and for a voter the result is ErrConflict.
func (n *Node) Replace(ctx context.Context, group, oldNode, newNode string, force bool) error {
	ctx, cancel := router.WithDefaultTimeout(ctx, replaceTimeout)
	defer cancel()
	return n.mover.Replace(ctx, group, oldNode, newNode, force)
}

// Transfer implements Service.
func (n *Node) Transfer(ctx context.Context, group, toNode string) error {
	ctx, cancel := router.WithDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return err
	}
	var to engine.NodeID
	if toNode != "" {
		if to, err = n.catalogue.NodeNamed(ctx, toNode); err != nil {
			return n.router.ClientError(err)
		}
	}
	return n.router.ClientError(n.mover.Transfer(ctx, t, to))
}

// DrainNode implements Service.
func (n *Node) DrainNode(ctx context.Context, r service.DrainRequest) (service.DrainReport, error) {
	ctx, cancel := router.WithDefaultTimeout(ctx, replaceTimeout)
	defer cancel()
	n.catalogue.Renew(ctx)
	rep, err := n.placer.Drain(ctx, r)
	return rep, n.router.ClientError(err)
}

// PlaceLeader implements Service.
func (n *Node) PlaceLeader(ctx context.Context, group string, at service.LeaderPlace) error {
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return err
	}
	if err := n.views.Get().NeedsLevel("placing leaders", level.LeaderPlaces); err != nil {
		return err
	}
	cmd := catalogue.Command{Op: catalogue.OpPrefer, ID: t.Info.ID, Zone: at.Zone}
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
		if cmd.Target, err = n.catalogue.NodeNamed(ctx, at.Node); err != nil {
			return n.router.ClientError(err)
		}
	}
	_, err = n.catalogue.Change(ctx, cmd)
	return n.router.ClientError(err)
}

// Rebalance implements Service.
func (n *Node) Rebalance(ctx context.Context, dryRun bool) (service.RebalanceReport, error) {
	ctx, cancel := router.WithDefaultTimeout(ctx, replaceTimeout)
	defer cancel()
	rep, err := n.placer.Rebalance(ctx, dryRun)
	return rep, n.router.ClientError(err)
}

// SetAutoMoves implements Service.
func (n *Node) SetAutoMoves(ctx context.Context, on bool) error {
	return n.changeSetting(ctx, "automatic moves", level.Rebalancing, catalogue.Command{Op: catalogue.OpAutoMoves, Cancel: !on})
}

// SetTied implements Service.
func (n *Node) SetTied(ctx context.Context, group string, tied bool) error {
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return err
	}
	c := catalogue.Command{Op: catalogue.OpTie, ID: t.Info.ID, Tie: catalogue.Untied}
	if tied {
		c.Tie = catalogue.Tied
	}
	return n.changeSetting(ctx, "tying a group to its nodes", level.Rebalancing, c)
}

// changeSetting executes a command of the catalogue that needs a feature level.
func (n *Node) changeSetting(ctx context.Context, what string, least int, c catalogue.Command) error {
	ctx, cancel := router.WithDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	n.catalogue.Renew(ctx)
	if err := n.views.Get().NeedsLevel(what, least); err != nil {
		return err
	}
	_, err := n.catalogue.Change(ctx, c)
	return n.router.ClientError(err)
}

package framework

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/others"
	"github.com/diarchy/diarchy/framework/internal/placer"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// This file connects the node to package placer, and has the operator's commands about placement.

func newPlacer(mv *mover, registration *registration) *placer.Placer {
	p := placer.New(placer.Config{
		Tick: mv.cfg.Tick, ReplaceAfter: mv.cfg.ReplaceAfter, Views: mv.views, Gossip: mv.gossip, Log: mv.log,
		LeadsSystem: mv.replicas.leadsSystem, Ask: mv.survey.askAbout, Renew: mv.catalogue.renew, Change: mv.catalogue.change,
		Move: mv.carryOut, Dismiss: registration.dismiss, FollowsSystem: mv.replicas.followsSystem,
	})
	mv.survey.downtime = p.Downtime()
	return p
}

const leaderSilenceMax = 10 * time.Second

// followsSystem implements placer.Config.FollowsSystem. A learner holds no election, so it may go on naming a dead leader.
func (rs *replicaSet) followsSystem() bool {
	g := rs.live(rs.identity.systemID())
	if g == nil || !rs.systemIsLive() {
		return false
	}
	contact := g.EngineStatus().LeaderContact
	return contact.IsZero() || time.Since(contact) < leaderSilenceMax
}

var _ service.Rebalancer = (*Node)(nil)

// Rebalance implements service.Rebalancer.
func (n *Node) Rebalance(ctx context.Context, dryRun bool) (service.RebalanceReport, error) {
	ctx, cancel := withDefaultTimeout(ctx, replaceTimeout)
	defer cancel()
	rep, err := n.placer.Rebalance(ctx, dryRun)
	return rep, n.router.clientError(err)
}

// SetAutoMoves implements service.Rebalancer.
func (n *Node) SetAutoMoves(ctx context.Context, on bool) error {
	return n.changeSetting(ctx, "automatic moves", level.Rebalancing, catalogue.Command{Op: catalogue.OpAutoMoves, Cancel: !on})
}

// SetTied implements service.Rebalancer.
func (n *Node) SetTied(ctx context.Context, group string, tied bool) error {
	t, err := n.catalogue.resolve(ctx, group)
	if err != nil {
		return err
	}
	c := catalogue.Command{Op: catalogue.OpTie, ID: t.info.ID, Tie: catalogue.Untied}
	if tied {
		c.Tie = catalogue.Tied
	}
	return n.changeSetting(ctx, "tying a group to its nodes", level.Rebalancing, c)
}

// changeSetting executes a command of the catalogue that needs a feature level.
func (n *Node) changeSetting(ctx context.Context, what string, least int, c catalogue.Command) error {
	ctx, cancel := withDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	n.catalogue.renew(ctx)
	if err := n.views.Get().NeedsLevel(what, least); err != nil {
		return err
	}
	_, err := n.catalogue.change(ctx, c)
	return n.router.clientError(err)
}

// dismiss makes a node without replicas leave the cluster and stop. If the node is dead,
// only its record is removed.
func (rg *registration) dismiss(ctx context.Context, id engine.NodeID) error {
	if id == rg.cfg.ID {
		return rg.depart(ctx)
	}
	call, cancel := context.WithTimeout(ctx, 2*rg.cfg.CallTimeout)
	defer cancel()
	if _, err := others.Call(call, rg.others, id, (*peer.Peer).Depart, &peerpb.Empty{}); !peer.IsUnreachable(err) {
		return err // a node that departs removes its own record
	}
	return rg.catalogue.forget(ctx, id)
}

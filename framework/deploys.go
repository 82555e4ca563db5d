package framework

import (
	"context"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// PutProgram implements Service.
func (n *Node) PutProgram(ctx context.Context, group, by string, bundle io.Reader) (service.ProgramReport, error) {
	rep, err := n.builds.Put(ctx, group, by, bundle)
	return rep, n.router.ClientError(err)
}

// GetProgram implements Service.
func (n *Node) GetProgram(ctx context.Context, group, machine string, w io.Writer) error {
	return n.router.ClientError(n.builds.Get(ctx, programs.Ref{Group: group, Machine: machine}, w))
}

// Programs implements Service.
func (n *Node) Programs(ctx context.Context, group string) (service.Programs, error) {
	return n.builds.List(ctx, group)
}

// CopyProgram implements Service.
func (n *Node) CopyProgram(ctx context.Context, group, by, source, machine string) (service.ProgramReport, error) {
	if err := n.builds.CheckRequest(ctx, group); err != nil {
		return service.ProgramReport{}, err
	}
	rep, err := n.builds.Copy(ctx, group, by, programs.Ref{Group: source, Machine: machine})
	return rep, n.router.ClientError(err)
}

// Revert implements Service.
func (n *Node) Revert(ctx context.Context, group string, o service.RevertOptions) (rep service.RevertReport, err error) {
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return rep, err
	}
	if n.views.Get().State.FeatureLevel() < level.Reverts {
		return rep, engine.ErrUnsupported.Because("a revert needs feature level %d: see 'diarchy upgrade status'", level.Reverts)
	}
	rep, err = router.ToLeader(ctx, n.router, t,
		func(g *replica.Group) (service.RevertReport, error) {
			return n.rollout.Revert(ctx, t.Info, g, o)
		},
		func(p *peer.Peer) (service.RevertReport, error) {
			return p.RevertGroup(ctx, t.Info.ID, o)
		})
	return rep, n.router.ClientError(err)
}

// RefusesDowngrades implements Service.
func (n *Node) RefusesDowngrades() bool {
	return n.views.Get().State.FeatureLevel() >= level.RefusedDowngrades
}

// Upgrade implements Service. If an answer is lost, it asks again. If the first
// request has committed the upgrade, the second request succeeds without another upgrade.
func (n *Node) Upgrade(ctx context.Context, group, machine string, o service.UpgradeOptions) (service.UpgradeReport, error) {
	ctx, cancel := router.WithDefaultTimeout(ctx, replaceTimeout)
	defer cancel()
	t, err := n.catalogue.Resolve(ctx, group)
	if err != nil {
		return service.UpgradeReport{}, err
	}
	var unknown error
	for {
		rep, err := router.ToLeader(ctx, n.router, t,
			func(g *replica.Group) (service.UpgradeReport, error) {
				return n.rollout.Upgrade(ctx, t.Info, g, machine, o)
			},
			func(p *peer.Peer) (service.UpgradeReport, error) {
				return peer.AskLeader(ctx, n.peerCalls.Peers, t.Info.ID, p.Node, false, func(ctx context.Context) (service.UpgradeReport, error) {
					return p.UpgradeGroupWith(ctx, t.Info.ID, machine, o)
				})
			})
		again := err != nil && engine.HappenedOf(err) == engine.Maybe
		if err != nil && !o.DryRun {
			err = router.RetryReason(ctx, unknown, err)
		}
		if !again || ctx.Err() != nil {
			return rep, n.router.ClientError(err)
		}
		unknown = err
		n.log.Info("the outcome of an upgrade is unknown: asking again", "group", group, "err", err)
		notify.Sleep(ctx, n.cfg.Tick/4)
	}
}

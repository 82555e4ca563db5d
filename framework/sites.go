package framework

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// This file has the settings of a cluster that spans sites. Package placer makes the moves that follow from them,
// and package failover has what happens when a site is lost.

// SetStandby implements Service.
func (n *Node) SetStandby(ctx context.Context, zones []string, keepTied bool) error {
	if err := n.awaitReturn(ctx, zones); err != nil {
		return err
	}
	if err := n.placer.CheckStandby(ctx, zones); err != nil {
		return err
	}
	c := catalogue.Command{Op: catalogue.OpStandby, Zones: zones, Nodes: n.gossip.Roster(n.views.Get()).Candidates()}
	if keepTied {
		c.Tie = catalogue.Tied
	}
	return n.changeSetting(ctx, "a standby", level.Sites, c)
}

// returnTicks is how long SetStandby waits for a node that is out.
const returnTicks = 15

// awaitReturn returns an error unless all nodes of some zones know of the take-over, if they are out. One that is still cut
// off may acknowledge writes. So may one that answers, if its side has drained this one: it does not listen to former nodes.
// So clients must not get its address again, and the problem that says so must stay.
func (n *Node) awaitReturn(ctx context.Context, zones []string) error {
	const refusal = "nothing was changed, because these nodes are out since a take-over, and "
	for until := time.Now().Add(returnTicks * n.cfg.Tick); ; {
		silent, unaware := n.stillAway(ctx, zones)
		switch {
		case len(silent)+len(unaware) == 0:
			return nil
		case time.Now().Before(until) && notify.Sleep(ctx, n.cfg.Tick/2):
		case len(silent) > 0:
			return engine.ErrConflict.Because(refusal+"may not know it yet: %s; "+
				"they do not answer, so start them and repair the link, or drain those that are gone for good", strings.Join(silent, ", "))
		default:
			return engine.ErrConflict.Because(refusal+"still run their old replicas: %s; if that lasts, they have drained this side, "+
				"and do not listen to it: stop them, drain them, and start them with new data directories", strings.Join(unaware, ", "))
		}
	}
}

// stillAway names the nodes in some zones that are out and do not answer, and those that have a replica from before a recovery.
func (n *Node) stillAway(ctx context.Context, zones []string) (silent, unaware []string) {
	v, ask := n.views.Get(), map[engine.NodeID][]engine.UUID{}
	for _, id := range v.State.NodesOn(catalogue.Out) {
		if slices.Contains(zones, v.Nodes[id].Zone) {
			ask[id] = slices.Collect(maps.Keys(v.ByID))
		}
	}
	for id, a := range n.survey.AskNodes(ctx, ask) {
		isOld := func(g *catalogue.Group) bool { r, has := a.Reports[g.ID]; return has && r.Incarnation < g.Incarnation }
		if !a.Reached {
			silent = append(silent, v.NodeName(id))
		} else if slices.ContainsFunc(v.State.AllGroups(), isOld) {
			unaware = append(unaware, v.NodeName(id))
		}
	}
	slices.Sort(silent)
	slices.Sort(unaware)
	return silent, unaware
}

// SetLeaderZones implements Service.
func (n *Node) SetLeaderZones(ctx context.Context, zones []string) error {
	return n.changeSetting(ctx, "a default place for leaders", level.Sites, catalogue.Command{Op: catalogue.OpLeaderZones, Zones: zones})
}

// TakeOver implements Service.
func (n *Node) TakeOver(ctx context.Context, acceptLoss bool) (service.TakeOverReport, error) {
	ctx, cancel := router.WithDefaultTimeout(ctx, replaceTimeout)
	defer cancel()
	if err := n.views.Get().NeedsLevel("a take-over", level.Sites); err != nil {
		return service.TakeOverReport{}, err
	}
	if !acceptLoss {
		return n.failover.DryRun(ctx)
	}
	rep, err := n.failover.Run(ctx)
	return rep, n.router.ClientError(err)
}

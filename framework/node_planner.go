package framework

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// planner is the part of a node that moves replicas and leaderships by its own choice: it drains
// nodes, replaces those that are gone, and balances leaders. It collects the facts, lets
// node_plan.go decide, and has the mover act.
type planner struct {
	nodeEnv
	views        *views
	gossip       *gossip
	others       *others
	replicas     *replicaSet
	catalogue    *catalogueClient
	registration *registration
	mover        *mover
}

// drain moves one replica off a node, or dismisses the node if it has none.
func (pl *planner) drain(ctx context.Context, r service.DrainRequest) (rep service.DrainReport, err error) {
	if err := pl.views.get().needsLevel("draining", level.Drain); err != nil {
		return rep, err
	}
	id, known := pl.views.get().nodeNamed(r.Node)
	switch {
	case !known && pl.gossip.roster(pl.views.get()).hasLeft(r.Node):
		return service.DrainReport{Done: true}, nil // an earlier call has drained the node
	case !known:
		return rep, engine.ErrNoSuchNode.Because("no such node: %q; see 'diarchy members'", r.Node)
	case pl.views.get().nodes[id].Draining == r.Cancel:
		if _, err := pl.catalogue.propose(ctx, catalogue.Command{Op: catalogue.OpDrain, Target: id, Cancel: r.Cancel}, nil); err != nil || r.Cancel {
			return rep, err
		}
		pl.catalogue.renew(ctx)
	}
	if r.Cancel {
		return rep, nil
	}
	v := pl.views.get()
	groups := v.state.GroupsOn(id)
	if len(groups) == 0 {
		return service.DrainReport{Done: true}, pl.dismiss(ctx, id)
	}
	g := nextToDrain(groups)
	rep.Group, rep.Left = g.Name, len(groups)-1
	rep.To, err = pl.moveAway(ctx, g, id, r.Shrink)
	// The catalogue forgets a node that has lost its name together with its last replica.
	rep.Done = err == nil && rep.Left == 0 && v.successor(id) != ""
	return rep, err
}

// moveAway moves a replica to the best other node and returns that node's name, or removes the
// replica and returns "" (see roster.destination).
func (pl *planner) moveAway(ctx context.Context, g *catalogue.Group, from engine.NodeID, shrink bool) (string, error) {
	known := pl.gossip.roster(pl.views.get())
	to, err := known.destination(g, from, shrink)
	gs, member := pl.awaitMember(ctx, g, from)
	learner := slices.IndexFunc(gs.Membership.Members, func(m engine.Member) bool { return m.Suffrage == engine.Learner })
	switch {
	case !member && learner >= 0 && gs.Membership.Voters() == votersMany-1: // see there; the new replica has no vote yet
		to = gs.Membership.Members[learner].ID
	case !member && gs.Leader != "" && gs.Membership.Committed: // an interrupted change has left the replica
		err := pl.mover.change(ctx, g.Name, service.ChangeRequest{Op: engine.Remove, Node: string(from), BasedOn: gs.Membership.ID})
		if errors.Is(err, engine.ErrNoSuchNode) {
			err = nil // the catalogue has learnt it meanwhile, as it does after a recovery
		}
		return "", err
	case err != nil:
		return "", err
	case to == "":
		return "", pl.mover.change(ctx, g.Name, service.ChangeRequest{Op: engine.Remove, Node: string(from)})
	}
	ctx, end := peer.WaitUnless(ctx, func() bool { return pl.gossip.gone(to) }) // the next move chooses another node
	defer end()
	return known.view.nodeName(to), pl.mover.replaceNamed(ctx, g.Name, string(from), string(to), false)
}

// awaitMember returns a group's status, and whether a node is a member. If it is not, and its replica
// runs, another change may be about to add it. So awaitMember waits for that a while.
func (pl *planner) awaitMember(ctx context.Context, g *catalogue.Group, id engine.NodeID) (service.GroupStatus, bool) {
	for began := time.Now(); ; sleep(ctx, pl.cfg.Tick/4) {
		gs := pl.mover.survey.statusOf(ctx, &g.GroupInfo)
		_, member := gs.Membership.Find(id)
		runs := slices.ContainsFunc(gs.Replicas, func(r service.ReplicaStatus) bool { return r.Node == id && r.Reachable })
		if member || !runs || ctx.Err() != nil || time.Since(began) > returnTimeout {
			return gs, member
		}
	}
}

// dismiss makes a node without replicas leave the cluster and stop. If the node is dead,
// only its record is removed.
func (pl *planner) dismiss(ctx context.Context, id engine.NodeID) error {
	if id == pl.cfg.ID {
		return pl.registration.depart(ctx)
	}
	p, err := pl.others.peers.Get(id)
	if err != nil {
		return err
	}
	call, cancel := context.WithTimeout(ctx, 2*pl.cfg.CallTimeout)
	defer cancel()
	_, err = p.Depart(call, &peerpb.Empty{})
	if err = peer.CallError(id, err, false, false); err == nil || !peer.IsUnreachable(err) {
		return err // a node that departs removes its own record
	}
	return pl.catalogue.forget(ctx, id)
}

// If a node has been gone for ReplaceAfter, replaceGoneNodes moves its replicas to other
// nodes. The node that leads the system group moves them, one replica at a time. Each
// move adds the new replica before it removes the old one, and needs the group's quorum.
func (pl *planner) replaceGoneNodes(ctx context.Context) {
	if pl.cfg.ReplaceAfter <= 0 || pl.cfg.Members == nil {
		return
	}
	var gone absences
	for ctx.Err() == nil {
		sleep(ctx, min(pl.cfg.ReplaceAfter/4, 5*pl.cfg.Tick))
		if !pl.replicas.leadsSystem() {
			gone = nil
			continue
		}
		known, now := pl.gossip.roster(pl.views.get()), time.Now()
		gone = known.absences(gone, now)
		g, from := known.replicaToMove(gone, now.Add(-pl.cfg.ReplaceAfter))
		if g == nil {
			continue
		}
		pl.log.Warn("a node has been gone for long: its replica is replaced", "group", g.Name, "node", pl.views.get().nodeName(from),
			"gone_for", time.Since(gone[from]).Round(time.Second))
		if _, err := pl.moveAway(ctx, g, from, false); err != nil {
			pl.log.Warn("the replica was not replaced yet", "group", g.Name, "err", err)
		}
	}
}

// balanceEvery is how many ticks a node waits before it gives away another leadership.
const balanceEvery = 10

// balanceLeaders gives leaderships to nodes that lead fewer groups, one at a time.
func (pl *planner) balanceLeaders(ctx context.Context) {
	if !pl.cfg.BalanceLeaders {
		return
	}
	for sleep(ctx, balanceEvery*pl.cfg.Tick); ctx.Err() == nil; sleep(ctx, balanceEvery*pl.cfg.Tick) {
		if g, to := pl.leadershipToGive(); g != nil {
			g.HandOver(ctx, to, "its node leads fewer groups")
		}
	}
}

// leadershipToGive returns a group that this node leads, and a member that should lead it instead.
func (pl *planner) leadershipToGive() (*replica.Group, engine.NodeID) {
	led, v := pl.replicas.led(), pl.views.get()
	for _, r := range led {
		g, live := v.byID[r.id], r.live.Load()
		if g == nil || live == nil {
			continue
		}
		var contenders []contender
		for _, m := range live.EngineStatus().Membership.Members {
			if s, known := pl.others.polled.get(r.id, m.ID); known && m.ID != pl.cfg.ID {
				contenders = append(contenders, contender{m, s, pl.others.polled.node(m.ID).Leads})
			}
		}
		if to := v.betterLeader(g, contenders, len(led)); to != "" {
			return live, to
		}
	}
	return nil, ""
}

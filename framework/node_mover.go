package framework

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/plan"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
)

// mover is the part of a node that changes the members of a group, step by step, and keeps the
// catalogue's placement in line with them. This file has the operator's commands and single steps,
// and node_move.go the changes of several steps.
type mover struct {
	nodeEnv
	replicas  *replicaSet
	survey    *survey
	router    *router
	catalogue *catalogueClient
}

const (
	changeTimeout  = time.Minute
	replaceTimeout = 10 * time.Minute
	// returnTimeout limits how long a call waits for a node that may be restarting, or for
	// the leader to hear from the running voters.
	returnTimeout = 15 * time.Second
)

// withDefaultTimeout adds a timeout to a context that has no deadline.
func withDefaultTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, d)
}

// change runs an operator's change of a group's members, and ends it when the group is destroyed. It would
// otherwise wait for a leader until its time is over, and keep the moves of other groups waiting.
func (mv *mover) change(ctx context.Context, group string, timeout time.Duration, change func(context.Context, target) error) error {
	ctx, cancel := withDefaultTimeout(ctx, timeout)
	defer cancel()
	t, err := mv.resolveRecovered(ctx, group)
	if err != nil {
		return err
	}
	if mv.views.Get().ByID[t.info.ID] == nil {
		return mv.router.clientError(change(ctx, t)) // the catalogue has lost the group, or has not seen it yet
	}
	destroyed := func(v *view.View) bool { return v.ByID[t.info.ID] == nil }
	var watching sync.WaitGroup
	watching.Go(func() { mv.catalogue.await(ctx, destroyed); cancel() })
	err = change(ctx, t)
	cancel()
	watching.Wait()
	if err != nil && destroyed(mv.views.Get()) {
		return engine.ErrNoSuchGroup.Because("group %q has been destroyed meanwhile", t.info.Name)
	}
	return mv.router.clientError(err)
}

// changeIn makes one step of a membership change, or what is still missing of it.
func (mv *mover) changeIn(ctx context.Context, t target, r service.ChangeRequest) error {
	id, err := mv.memberNamed(ctx, t.info, r.Node, r.Op == engine.AddLearner)
	if err != nil {
		return err
	}
	c := engine.Change{Op: r.Op, Node: id}
	switch r.Op {
	case engine.AddLearner:
		_, err = mv.move(ctx, t, r.Force, func(g plan.Group) (*catalogue.Move, error) {
			if r.BasedOn != 0 && g.CheckSteady() == nil && r.BasedOn != g.Status.Membership.ID {
				return nil, engine.ErrMembershipChanged
			}
			return g.AddLearner(id)
		})
	case engine.Remove:
		err = mv.remove(ctx, t, c, r)
	case engine.Promote, engine.Demote:
		if err := mv.views.Get().State.CheckVotes(id); err != nil && r.Op == engine.Promote {
			return err
		}
		if err = mv.changeAtLeader(ctx, t, c, r.BasedOn, r.Force); err == nil {
			mv.recordVote(ctx, t, c)
		}
	default:
		err = engine.ErrInvalid.Because("unknown membership step %d", r.Op)
	}
	return err
}

// resolveRecovered finds the group of a membership change. It first waits until the
// catalogue knows of the group's latest recovery. Before that, a new replica would get the old
// incarnation, and would be stopped when the catalogue learns of the recovery.
func (mv *mover) resolveRecovered(ctx context.Context, group string) (target, error) {
	for {
		mv.catalogue.renew(ctx)
		t, err := mv.catalogue.resolve(ctx, group)
		if err != nil {
			return t, err
		}
		known := true
		for _, rep := range mv.survey.askAll(ctx, t.info.ID, t.info.Placed) {
			known = known && rep.Incarnation <= t.info.Incarnation
		}
		if known {
			return t, nil
		}
		if !notify.Sleep(ctx, mv.cfg.Tick/4) {
			return t, engine.ErrDeadline.Because("group %q was recovered, but the catalogue does not know that yet: retry in a moment; "+
				"if the group system has lost its quorum too, recover it as well", group)
		}
	}
}

// memberNamed finds a node by name or id. Two nodes can have used the same name: a
// member that is gone and the new node that replaces it. The name means the new node if a
// node is to be added, or if the new node already has a replica of the group. Otherwise it
// means the old member.
func (mv *mover) memberNamed(ctx context.Context, info *service.GroupInfo, name string, adding bool) (engine.NodeID, error) {
	id, err := mv.catalogue.nodeNamed(ctx, name)
	if adding || err == nil && slices.Contains(info.Placed, id) {
		return id, err
	}
	v := mv.views.Get()
	for _, m := range slices.Concat(info.Placed, memberIDs(mv.replicas.membership(info.ID))) {
		if old := v.Nodes[m]; old != nil && old.Former == name || string(m) == name {
			return m, nil
		}
	}
	if _, notID := engine.ParseUUID(name); notID == nil {
		return engine.NodeID(name), nil // a member whose node has left the cluster
	}
	return id, err
}

// recordVote tells the catalogue of a promotion or a demotion. Neither needs the catalogue, so a
// failure is only logged.
func (mv *mover) recordVote(ctx context.Context, t target, c engine.Change) {
	if mv.views.Get().State.FeatureLevel() < level.Moves {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*mv.cfg.CallTimeout)
	defer cancel()
	if _, err := mv.catalogue.change(ctx, catalogue.Command{Op: catalogue.OpVote, ID: t.info.ID, Target: c.Node, Cancel: c.Op == engine.Demote}); err != nil {
		mv.log.Warn("the catalogue may not know how many voters the group should have: repeat the command later", "group", t.info.Name, "step", c.Op, "err", err)
	}
}

// remove removes a member from the group, and then from the catalogue, so that its node
// stops the replica.
func (mv *mover) remove(ctx context.Context, t target, c engine.Change, r service.ChangeRequest) error {
	unplace := catalogue.Command{Op: catalogue.OpUnplace, ID: t.info.ID, Target: c.Node}
	if g := mv.views.Get().ByID[t.info.ID]; g != nil && plan.RemovalTies(g, c.Node) {
		unplace.Tie = catalogue.Tied
	}
	calledOff, err := mv.callOff(ctx, t, c.Node, r)
	if err != nil {
		return err
	}
	if calledOff {
		r.BasedOn = 0
	}
	switch err := mv.changeAtLeader(ctx, t, c, r.BasedOn, r.Force); {
	case err == nil:
	case errors.Is(err, engine.ErrNoSuchNode) && (calledOff || slices.Contains(t.info.Placed, c.Node)):
		// The node has a replica but is no member: an earlier call was interrupted.
	default:
		return err
	}
	if _, err := mv.catalogue.propose(ctx, unplace, nil); err != nil {
		return engine.ErrMaybe.Because("the node is no longer a member, but the catalogue may still list its replica: %s; repeat the command", err)
	}
	return nil
}

// changeAtLeader makes one membership step at the leader. If leadership moves before the step is
// made, changeAtLeader continues at the new leader. Leadership always moves if the leader itself is
// to be removed. If an earlier try has already made the step, changeAtLeader succeeds.
func (mv *mover) changeAtLeader(ctx context.Context, t target, c engine.Change, basedOn uint64, force bool) error {
	uncertain := false // an earlier attempt may have made the step
	var refused time.Time
	var waits error
	for {
		err := mv.changeOnce(ctx, t, c, basedOn, force)
		if err == nil {
			return nil
		}
		e := engine.AsError(err)
		uncertain = uncertain || e.Happened == engine.Maybe
		again := e.Code == engine.CodeNotLeader || e.Code == engine.CodeChangeInProgress || peer.IsUnreachable(err) || e.Happened == engine.Maybe ||
			e.Code == engine.CodeMembershipChanged && basedOn == 0
		if e.Code == engine.CodeWouldLoseQuorum {
			// The leader may refuse only because it has not heard from all voters yet: it is
			// new, or the group has a new member.
			if refused.IsZero() {
				refused = time.Now()
			}
			again = time.Since(refused) < replica.ContactBound || time.Since(refused) < returnTimeout && mv.willKeepQuorum(ctx, t, c)
		}
		if (again || e.Code == engine.CodeConflict || uncertain) && mv.isDone(ctx, t, c) {
			return nil
		}
		if waits = waitedFor(ctx, waits, err); !again || !notify.Sleep(ctx, mv.cfg.Tick/4) {
			return waits
		}
	}
}

// willKeepQuorum reports whether a majority of the voters will be running after a step. It asks
// the voters themselves, because the leader may not have heard from all of them lately.
func (mv *mover) willKeepQuorum(ctx context.Context, t target, c engine.Change) bool {
	gs := mv.survey.statusOf(ctx, t.info)
	live, voters := 0, 0
	for _, m := range gs.Membership.Members {
		votes := m.Suffrage == engine.Voter
		if m.ID == c.Node {
			votes = c.Op == engine.Promote
		}
		if !votes {
			continue
		}
		voters++
		if r := health.Of(&gs, m.ID); r.Reachable && r.Err == "" {
			live++
		}
	}
	return live > voters/2
}

// isDone reports whether the leader's membership already has the result of a step.
func (mv *mover) isDone(ctx context.Context, t target, c engine.Change) bool {
	members, settled := mv.survey.reportsOn(ctx, t.info).Settled()
	if !settled {
		return false
	}
	m, member := members.Find(c.Node)
	switch c.Op {
	case engine.AddLearner, engine.Demote:
		return member && m.Suffrage == engine.Learner
	case engine.Promote:
		return member && m.Suffrage == engine.Voter
	}
	return !member
}

// changeOnce makes one membership step at the leader, or a leadership transfer if c.Op is
// 0.
func (mv *mover) changeOnce(ctx context.Context, t target, c engine.Change, basedOn uint64, force bool) error {
	q := &peerpb.MemberRequest{Group: t.info.ID[:], Op: uint32(c.Op), Node: string(c.Node), BasedOn: basedOn, Force: force}
	_, err := route(ctx, mv.router, t,
		func(g *replica.Group) (*peerpb.Empty, error) { return nil, changeHere(ctx, g, q) },
		func(p *peer.Peer) (*peerpb.Empty, error) {
			ask := func(ctx context.Context) (*peerpb.Empty, error) {
				ctx, sent := peer.WatchSent(ctx)
				_, err := p.Member(ctx, q)
				return nil, p.CallError(err, true, sent.Load())
			}
			if c.Op == 0 { // a successful transfer ends with another leader, which AskLeader would treat as an error
				return ask(ctx)
			}
			return peer.AskLeader(ctx, mv.others.Peers, t.info.ID, p.Node, false, ask)
		})
	return err
}

// changeHere is the end of changeOnce on the leader's node, whether it was forwarded or not.
func changeHere(ctx context.Context, g *replica.Group, q *peerpb.MemberRequest) error {
	if q.Op == 0 {
		return g.Transfer(ctx, engine.NodeID(q.Node))
	}
	return g.Change(ctx, engine.Change{Op: engine.ChangeOp(q.Op), Node: engine.NodeID(q.Node)}, q.BasedOn, q.Force)
}

// replaceIn is Node.Replace.
func (mv *mover) replaceIn(ctx context.Context, t target, oldNode, newNode string, force bool) (err error) {
	var old, fresh engine.NodeID
	for begun := time.Now(); ; {
		if fresh, err = mv.catalogue.nodeNamed(ctx, newNode); err == nil {
			old, err = mv.replicaToReplace(ctx, t, oldNode, fresh)
		}
		if err != nil {
			return err
		}
		var away error // the move must not wait for this node, because its name may pass to another
		_, err = mv.move(ctx, t, force, func(g plan.Group) (*catalogue.Move, error) {
			if old == fresh && g.Move == nil && !health.Of(g.Status, old).Reachable {
				away = peer.Unreachable(engine.NodeID(g.State.NameOf(old)), "its replica cannot be replaced before the node answers")
				return nil, nil
			}
			return g.Replace(old, fresh)
		})
		err = cmp.Or(err, away)
		// Try again for a while if a node does not answer or is unknown. It may be coming
		// back with an empty disk, and then first has to join as a new node and take over
		// its old name.
		joining := err != nil && engine.AsError(err).Code == engine.CodeNoSuchNode
		if !(old == fresh && peer.IsUnreachable(err)) && !joining || time.Since(begun) > returnTimeout || !notify.Sleep(ctx, mv.cfg.Tick/4) {
			return err
		}
		mv.catalogue.refresh(ctx)
	}
}

// replicaToReplace finds the replica to remove. If the new node has taken over the old
// node's name, both nodes have this name, and the old node's replica is returned.
func (mv *mover) replicaToReplace(ctx context.Context, t target, name string, fresh engine.NodeID) (engine.NodeID, error) {
	v := mv.views.Get()
	ids := slices.Concat(t.info.Placed, memberIDs(mv.survey.statusOf(ctx, t.info).Membership))
	for _, id := range service.SortedIDs(ids) {
		c := v.Nodes[id]
		if id != fresh && (string(id) == name || c != nil && (c.Name == name || c.Former == name)) {
			return id, nil
		}
	}
	// An earlier call may have removed the old node from the group.
	if id, err := mv.catalogue.nodeNamed(ctx, name); err == nil && id != fresh {
		return id, nil
	}
	if _, err := engine.ParseUUID(name); err == nil && engine.NodeID(name) != fresh {
		return engine.NodeID(name), nil
	}
	if id, err := mv.catalogue.nodeNamed(ctx, name); err == nil && slices.Contains(ids, id) {
		return id, nil
	}
	return "", engine.ErrNoSuchNode.Because("group %q has no replica on a node %q that could be replaced", t.info.Name, name)
}

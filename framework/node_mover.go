package framework

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

// mover is the part of a node that changes the members of a group, step by step, and keeps the
// catalogue's placement in line with them. It remembers nothing: it chooses each step from the
// group's status, so any node can continue a change that was interrupted.
type mover struct {
	nodeEnv
	views     *views
	others    *others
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

// change makes one step of a membership change, or what is still missing of it.
func (mv *mover) change(ctx context.Context, group string, r service.ChangeRequest) error {
	ctx, cancel := withDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	t, err := mv.resolveRecovered(ctx, group)
	if err != nil {
		return err
	}
	return mv.whileExists(ctx, t, func(ctx context.Context) error { return mv.changeIn(ctx, t, r) })
}

// whileExists ends a change when its group is destroyed. The change would otherwise wait for a
// leader until its time is over, and keep the moves of other groups waiting.
func (mv *mover) whileExists(ctx context.Context, t target, change func(context.Context) error) error {
	if mv.views.get().byID[t.info.ID] == nil {
		return change(ctx) // the catalogue has lost the group, or has not seen it yet
	}
	destroyed := func(v *catalogueView) bool { return v.byID[t.info.ID] == nil }
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() { mv.catalogue.await(ctx, destroyed); cancel() })
	err := change(ctx)
	cancel()
	watching.Wait()
	if err != nil && destroyed(mv.views.get()) {
		return engine.ErrNoSuchGroup.Because("group %q has been destroyed meanwhile", t.info.Name)
	}
	return err
}

func (mv *mover) changeIn(ctx context.Context, t target, r service.ChangeRequest) error {
	id, err := mv.memberNamed(ctx, t.info, r.Node, r.Op == engine.AddLearner)
	if err != nil {
		return mv.router.clientError(err)
	}
	c := engine.Change{Op: r.Op, Node: id}
	switch r.Op {
	case engine.AddLearner:
		err = mv.addLearner(ctx, t, c, r)
	case engine.Remove:
		err = mv.remove(ctx, t, c, r)
	case engine.Promote, engine.Demote:
		err = mv.changeAtLeader(ctx, t, c, r.BasedOn, r.Force)
	default:
		err = engine.ErrInvalid.Because("unknown membership step %d", r.Op)
	}
	return mv.router.clientError(err)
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
		sleep(ctx, mv.cfg.Tick/4)
		if ctx.Err() != nil {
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
	v := mv.views.get()
	for _, m := range slices.Concat(info.Placed, memberIDs(mv.replicas.membership(info.ID))) {
		if old := v.nodes[m]; old != nil && old.Former == name || string(m) == name {
			return m, nil
		}
	}
	if _, notID := engine.ParseUUID(name); notID == nil {
		return engine.NodeID(name), nil // a member whose node has left the cluster
	}
	return id, err
}

// addLearner places a replica on the node, waits until the replica runs, and makes it a
// member.
func (mv *mover) addLearner(ctx context.Context, t target, c engine.Change, r service.ChangeRequest) error {
	if r.BasedOn != 0 { // the leader would refuse only when the node has its replica
		gs, err := mv.awaitStableStatus(ctx, t)
		if err != nil {
			return err
		}
		if gs.Membership.ID != r.BasedOn {
			return engine.ErrMembershipChanged
		}
	}
	if err := mv.awaitPlaced(ctx, t.info, c.Node); err != nil {
		return err
	}
	return mv.changeAtLeader(ctx, t, c, r.BasedOn, r.Force)
}

// awaitPlaced records in the catalogue that a node gets a replica, and waits until that
// replica runs.
func (mv *mover) awaitPlaced(ctx context.Context, info *service.GroupInfo, node engine.NodeID) error {
	if _, err := mv.catalogue.propose(ctx, catalogue.Command{Op: catalogue.OpPlace, ID: info.ID, Target: node}, nil); err != nil {
		return err
	}
	tick := time.NewTicker(mv.cfg.Tick / 4)
	defer tick.Stop()
	for {
		rep, ok := mv.survey.askAll(ctx, info.ID, []engine.NodeID{node})[node]
		if ok && rep.Status.Err == "" && rep.Status.Role != engine.RoleStopped.String() && rep.Incarnation == info.Incarnation {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			why := "node " + mv.views.get().nodeName(node) + " cannot be reached"
			if ok {
				why = "its replica there does not run: " + rep.Status.Err
			}
			return engine.ErrDeadline.Because("group %q: no replica has started on the new node: %s; the step can be repeated", info.Name, why)
		}
	}
}

// remove removes a member from the group, and then from the catalogue, so that its node
// stops the replica.
func (mv *mover) remove(ctx context.Context, t target, c engine.Change, r service.ChangeRequest) error {
	err := mv.changeAtLeader(ctx, t, c, r.BasedOn, r.Force)
	var e *engine.Error
	switch {
	case err == nil:
	case errors.As(err, &e) && e.Code == engine.CodeNoSuchNode && slices.Contains(t.info.Placed, c.Node):
		// The node has a replica but is no member: an earlier call was interrupted.
	default:
		return err
	}
	_, err = mv.catalogue.propose(ctx, catalogue.Command{Op: catalogue.OpUnplace, ID: t.info.ID, Target: c.Node}, nil)
	return err
}

// changeAtLeader makes one membership step at the leader. If leadership moves before the step is
// made, changeAtLeader continues at the new leader. Leadership always moves if the leader itself is
// to be removed. If an earlier try has already made the step, changeAtLeader succeeds.
func (mv *mover) changeAtLeader(ctx context.Context, t target, c engine.Change, basedOn uint64, force bool) error {
	uncertain := false // an earlier attempt may have made the step
	var refused time.Time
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
		if !again {
			return err
		}
		sleep(ctx, mv.cfg.Tick/4)
		if ctx.Err() != nil {
			return err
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
		if slices.ContainsFunc(gs.Replicas, func(r service.ReplicaStatus) bool { return r.Node == m.ID && r.Reachable && r.Err == "" }) {
			live++
		}
	}
	return live > voters/2
}

// isDone reports whether the leader's membership already has the result of a step.
func (mv *mover) isDone(ctx context.Context, t target, c engine.Change) bool {
	gs := mv.survey.statusOf(ctx, t.info)
	if gs.Leader == "" || !gs.Membership.Committed {
		return false
	}
	m, member := gs.Membership.Find(c.Node)
	switch c.Op {
	case engine.AddLearner:
		return member && m.Suffrage == engine.Learner
	case engine.Promote:
		return member && m.Suffrage == engine.Voter
	case engine.Demote:
		return member && m.Suffrage == engine.Learner
	}
	return !member
}

// changeOnce makes one membership step at the leader, or a leadership transfer if c.Op is
// 0.
func (mv *mover) changeOnce(ctx context.Context, t target, c engine.Change, basedOn uint64, force bool) error {
	_, err := route(ctx, mv.router, t,
		func(g *replica.Group) (struct{}, error) {
			if c.Op == 0 {
				return struct{}{}, g.Transfer(ctx, c.Node)
			}
			return struct{}{}, g.Change(ctx, c, basedOn, force)
		},
		func(p *peer.Peer) (struct{}, error) {
			ask := func(ctx context.Context) (struct{}, error) {
				ctx, sent := peer.WatchSent(ctx)
				_, err := p.Member(ctx, &peerpb.MemberRequest{
					Group: t.info.ID[:], Op: uint32(c.Op), Node: string(c.Node), BasedOn: basedOn, Force: force,
				})
				return struct{}{}, peer.CallError(p.Node, err, true, sent.Load())
			}
			if c.Op == 0 { // a successful transfer ends with another leader, which AskLeader would treat as an error
				return ask(ctx)
			}
			return peer.AskLeader(ctx, mv.others.peers, t.info.ID, p.Node, false, ask)
		})
	return err
}

// replaceNamed is Node.Replace.
func (mv *mover) replaceNamed(ctx context.Context, group, oldNode, newNode string, force bool) error {
	ctx, cancel := withDefaultTimeout(ctx, replaceTimeout)
	defer cancel()
	t, err := mv.resolveRecovered(ctx, group)
	if err != nil {
		return err
	}
	return mv.whileExists(ctx, t, func(ctx context.Context) error { return mv.replaceIn(ctx, t, oldNode, newNode, force) })
}

func (mv *mover) replaceIn(ctx context.Context, t target, oldNode, newNode string, force bool) (err error) {
	var old, fresh engine.NodeID
	for begun := time.Now(); ; {
		if fresh, err = mv.catalogue.nodeNamed(ctx, newNode); err == nil {
			old, err = mv.replicaToReplace(ctx, t, oldNode, fresh)
		}
		if err != nil {
			return mv.router.clientError(err)
		}
		if old != fresh {
			err = mv.replace(ctx, t, old, fresh, force)
		} else {
			err = mv.replaceInPlace(ctx, t, fresh, force)
		}
		// Try again for a while if a node does not answer or is unknown. It may be coming
		// back with an empty disk, and then first has to join as a new node and take over
		// its old name.
		joining := err != nil && engine.AsError(err).Code == engine.CodeNoSuchNode
		if !(old == fresh && peer.IsUnreachable(err)) && !joining || time.Since(begun) > returnTimeout {
			return mv.router.clientError(err)
		}
		sleep(ctx, mv.cfg.Tick/4)
		if ctx.Err() != nil {
			return mv.router.clientError(err)
		}
		mv.catalogue.refresh(ctx)
	}
}

// votersMany is a number of voters at which an engine may refuse one more, as vsr does. Then the old
// replica of a replacement goes before the new one votes.
const votersMany = 7

// replace makes one membership step after another, until the new replica is a voter and the
// old replica is no longer a member.
func (mv *mover) replace(ctx context.Context, t target, old, fresh engine.NodeID, force bool) error {
	wasLearner := false // then the new replica stays one
	for {
		gs, err := mv.awaitStableStatus(ctx, t)
		if err != nil {
			return mv.router.clientError(err)
		}
		if m, member := gs.Membership.Find(old); member {
			wasLearner = m.Suffrage == engine.Learner
		}
		step, done, err := mv.views.get().nextStep(&gs, old, fresh)
		switch {
		case err != nil:
			return mv.router.clientError(err)
		case done, wasLearner && step.Op == engine.Promote:
			return mv.router.clientError(mv.recordPlacement(ctx, t, old, fresh))
		}
		mv.log.Info("replacing a replica", "group", t.info.Name, "old", old, "new", fresh, "step", step.Op, "of", step.Node)
		if step.Op == engine.AddLearner {
			err = mv.addLearner(ctx, t, step, service.ChangeRequest{Force: force})
		} else {
			err = mv.changeAtLeader(ctx, t, step, 0, force)
		}
		if step.Op == engine.Promote && errors.Is(err, engine.ErrConflict) && gs.Membership.Voters() >= votersMany {
			if _, member := gs.Membership.Find(old); member {
				err = mv.changeAtLeader(ctx, t, engine.Change{Op: engine.Remove, Node: old}, gs.Membership.ID, force)
			}
		}
		if step.Op == engine.Remove && err != nil && engine.AsError(err).Code == engine.CodeNoSuchNode {
			// The previous round removed the member, but the replica that reported the
			// membership did not know of the removal yet.
			sleep(ctx, mv.cfg.Tick/4)
			err = ctx.Err()
		}
		if err != nil {
			return mv.router.clientError(err)
		}
	}
}

// replicaToReplace finds the replica to remove. If the new node has taken over the old
// node's name, both nodes have this name, and the old node's replica is returned.
func (mv *mover) replicaToReplace(ctx context.Context, t target, name string, fresh engine.NodeID) (engine.NodeID, error) {
	v := mv.views.get()
	gs := mv.survey.statusOf(ctx, t.info)
	ids := slices.Clone(t.info.Placed)
	for _, m := range gs.Membership.Members {
		ids = append(ids, m.ID)
	}
	for _, id := range service.SortedIDs(ids) {
		c := v.nodes[id]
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

// awaitStableStatus waits until the group has a leader and no membership change is in
// progress.
func (mv *mover) awaitStableStatus(ctx context.Context, t target) (service.GroupStatus, error) {
	for {
		if gs := mv.survey.statusOf(ctx, t.info); gs.Leader != "" && len(gs.Membership.Members) > 0 && gs.Membership.Committed {
			return gs, nil
		}
		sleep(ctx, mv.cfg.Tick/4)
		if ctx.Err() != nil {
			return service.GroupStatus{}, engine.ErrNoQuorum.Because("group %q has no leader: %s", t.info.Name, ctx.Err())
		}
	}
}

// recordPlacement makes the catalogue's placement match the membership.
func (mv *mover) recordPlacement(ctx context.Context, t target, old, fresh engine.NodeID) error {
	if _, err := mv.catalogue.propose(ctx, catalogue.Command{Op: catalogue.OpPlace, ID: t.info.ID, Target: fresh}, nil); err != nil {
		return err
	}
	_, err := mv.catalogue.propose(ctx, catalogue.Command{Op: catalogue.OpUnplace, ID: t.info.ID, Target: old}, nil)
	return err
}

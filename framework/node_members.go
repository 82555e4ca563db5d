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
)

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

// ChangeMembership implements Service. After an interruption, the same call can be made
// again: it does what is still missing.
func (n *Node) ChangeMembership(ctx context.Context, group string, r service.ChangeRequest) error {
	ctx, cancel := withDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	t, err := n.resolveRecovered(ctx, group)
	if err != nil {
		return err
	}
	id, err := n.memberNamed(ctx, t.info, r.Node, r.Op == engine.AddLearner)
	if err != nil {
		return n.clientError(err)
	}
	c := engine.Change{Op: r.Op, Node: id}
	switch r.Op {
	case engine.AddLearner:
		err = n.addLearner(ctx, t, c, r)
	case engine.Remove:
		err = n.remove(ctx, t, c, r)
	case engine.Promote, engine.Demote:
		err = n.changeAtLeader(ctx, t, c, r.BasedOn, r.Force)
	default:
		err = engine.ErrInvalid.Because("unknown membership step %d", r.Op)
	}
	return n.clientError(err)
}

// resolveRecovered finds the group of a membership change. It first waits until the
// catalogue knows of the group's latest recovery. Before that, a new replica would get the old
// incarnation, and would be stopped when the catalogue learns of the recovery.
func (n *Node) resolveRecovered(ctx context.Context, group string) (target, error) {
	for {
		n.renewView(ctx)
		t, err := n.resolve(ctx, group)
		if err != nil {
			return t, err
		}
		known := true
		for _, rep := range n.askAll(ctx, t.info.ID, t.info.Placed) {
			known = known && rep.Incarnation <= t.info.Incarnation
		}
		if known {
			return t, nil
		}
		n.sleep(ctx, n.cfg.Tick/4)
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
func (n *Node) memberNamed(ctx context.Context, info *service.GroupInfo, name string, adding bool) (engine.NodeID, error) {
	id, err := n.nodeNamed(ctx, name)
	if adding || err == nil && slices.Contains(info.Placed, id) {
		return id, err
	}
	v := n.views.get()
	for _, m := range slices.Concat(info.Placed, n.memberIDs(info.ID)) {
		if old := v.nodes[m]; old != nil && old.Former == name || string(m) == name {
			return m, nil
		}
	}
	return id, err
}

func (n *Node) memberIDs(group engine.UUID) []engine.NodeID {
	var ids []engine.NodeID
	for _, m := range n.localMembership(group).Members {
		ids = append(ids, m.ID)
	}
	return ids
}

// addLearner places a replica on the node, waits until the replica runs, and makes it a
// member.
func (n *Node) addLearner(ctx context.Context, t target, c engine.Change, r service.ChangeRequest) error {
	if err := n.awaitPlaced(ctx, t.info, c.Node); err != nil {
		return err
	}
	return n.changeAtLeader(ctx, t, c, r.BasedOn, r.Force)
}

// awaitPlaced records in the catalogue that a node gets a replica, and waits until that
// replica runs.
func (n *Node) awaitPlaced(ctx context.Context, info *service.GroupInfo, node engine.NodeID) error {
	if _, err := n.proposeCatalogue(ctx, catalogue.Command{Op: catalogue.OpPlace, ID: info.ID, Target: node}, nil); err != nil {
		return err
	}
	tick := time.NewTicker(n.cfg.Tick / 4)
	defer tick.Stop()
	for {
		rep, ok := n.askAll(ctx, info.ID, []engine.NodeID{node})[node]
		if ok && rep.Status.Err == "" && rep.Status.Role != engine.RoleStopped.String() && rep.Incarnation == info.Incarnation {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			why := "node " + n.views.get().nodeName(node) + " cannot be reached"
			if ok {
				why = "its replica there does not run: " + rep.Status.Err
			}
			return engine.ErrDeadline.Because("group %q: no replica has started on the new node: %s; the step can be repeated", info.Name, why)
		}
	}
}

// remove removes a member from the group, and then from the catalogue, so that its node
// stops the replica.
func (n *Node) remove(ctx context.Context, t target, c engine.Change, r service.ChangeRequest) error {
	err := n.changeAtLeader(ctx, t, c, r.BasedOn, r.Force)
	var e *engine.Error
	switch {
	case err == nil:
	case errors.As(err, &e) && e.Code == engine.CodeNoSuchNode && slices.Contains(t.info.Placed, c.Node):
		// The node has a replica but is no member: an earlier call was interrupted.
	default:
		return err
	}
	_, err = n.proposeCatalogue(ctx, catalogue.Command{Op: catalogue.OpUnplace, ID: t.info.ID, Target: c.Node}, nil)
	return err
}

// changeAtLeader makes one membership step at the leader. If leadership moves before the step is
// made, changeAtLeader continues at the new leader. Leadership always moves if the leader itself is
// to be removed. If an earlier try has already made the step, changeAtLeader succeeds.
func (n *Node) changeAtLeader(ctx context.Context, t target, c engine.Change, basedOn uint64, force bool) error {
	uncertain := false // an earlier attempt may have made the step
	var refused time.Time
	for {
		err := n.changeOnce(ctx, t, c, basedOn, force)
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
			again = time.Since(refused) < replica.ContactBound || time.Since(refused) < returnTimeout && n.willKeepQuorum(ctx, t, c)
		}
		if (again || e.Code == engine.CodeConflict || uncertain) && n.isDone(ctx, t, c) {
			return nil
		}
		if !again {
			return err
		}
		n.sleep(ctx, n.cfg.Tick/4)
		if ctx.Err() != nil {
			return err
		}
	}
}

// willKeepQuorum reports whether a majority of the voters will be running after a step. It asks
// the voters themselves, because the leader may not have heard from all of them lately.
func (n *Node) willKeepQuorum(ctx context.Context, t target, c engine.Change) bool {
	gs := n.statusOf(ctx, t.info)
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
func (n *Node) isDone(ctx context.Context, t target, c engine.Change) bool {
	gs := n.statusOf(ctx, t.info)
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
func (n *Node) changeOnce(ctx context.Context, t target, c engine.Change, basedOn uint64, force bool) error {
	_, err := route(ctx, n.router, t,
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
			return peer.AskLeader(ctx, n.peers, t.info.ID, p.Node, false, ask)
		})
	return err
}

// Transfer implements Service.
func (n *Node) Transfer(ctx context.Context, group, toNode string) error {
	ctx, cancel := withDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	t, err := n.resolve(ctx, group)
	if err != nil {
		return err
	}
	var to engine.NodeID
	if toNode != "" {
		if to, err = n.nodeNamed(ctx, toNode); err != nil {
			return n.clientError(err)
		}
	}
	return n.clientError(n.changeOnce(ctx, t, engine.Change{Node: to}, 0, false))
}

// Replace implements Service. It adds a learner, promotes it, and removes the old member,
// which may be dead or wiped. Each step is chosen from the membership at that time, so a
// second call continues an interrupted one. If both names are the same, and no other node had
// that name before, the node's own replica is replaced by an empty replica. A running replica
// is not replaced (see replaceInPlace).
func (n *Node) Replace(ctx context.Context, group, oldNode, newNode string, force bool) error {
	ctx, cancel := withDefaultTimeout(ctx, replaceTimeout)
	defer cancel()
	t, err := n.resolveRecovered(ctx, group)
	if err != nil {
		return err
	}
	var old, fresh engine.NodeID
	for begun := time.Now(); ; {
		if fresh, err = n.nodeNamed(ctx, newNode); err == nil {
			old, err = n.replicaToReplace(ctx, t, oldNode, fresh)
		}
		if err != nil {
			return n.clientError(err)
		}
		if old != fresh {
			err = n.replace(ctx, t, old, fresh, force)
		} else {
			err = n.replaceInPlace(ctx, t, fresh, force)
		}
		// Try again for a while if a node does not answer or is unknown. It may be coming
		// back with an empty disk, and then first has to join as a new node and take over
		// its old name.
		joining := err != nil && engine.AsError(err).Code == engine.CodeNoSuchNode
		if !(old == fresh && peer.IsUnreachable(err)) && !joining || time.Since(begun) > returnTimeout {
			return n.clientError(err)
		}
		n.sleep(ctx, n.cfg.Tick/4)
		if ctx.Err() != nil {
			return n.clientError(err)
		}
		n.refreshView(ctx)
	}
}

// replace makes one membership step after another, until the new replica is a voter and the
// old replica is no longer a member.
func (n *Node) replace(ctx context.Context, t target, old, fresh engine.NodeID, force bool) error {
	for {
		step, done, err := n.nextStep(ctx, t, old, fresh)
		switch {
		case err != nil:
			return n.clientError(err)
		case done:
			return n.clientError(n.recordPlacement(ctx, t, old, fresh))
		}
		n.log.Info("replacing a replica", "group", t.info.Name, "old", old, "new", fresh, "step", step.Op, "of", step.Node)
		if step.Op == engine.AddLearner {
			err = n.addLearner(ctx, t, step, service.ChangeRequest{Force: force})
		} else {
			err = n.changeAtLeader(ctx, t, step, 0, force)
		}
		if step.Op == engine.Remove && err != nil && engine.AsError(err).Code == engine.CodeNoSuchNode {
			// The previous round removed the member, but the replica that reported the
			// membership did not know of the removal yet.
			n.sleep(ctx, n.cfg.Tick/4)
			err = ctx.Err()
		}
		if err != nil {
			return n.clientError(err)
		}
	}
}

// replicaToReplace finds the replica to remove. If the new node has taken over the old
// node's name, both nodes have this name, and the old node's replica is returned.
func (n *Node) replicaToReplace(ctx context.Context, t target, name string, fresh engine.NodeID) (engine.NodeID, error) {
	v := n.views.get()
	gs := n.statusOf(ctx, t.info)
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
	if id, err := n.nodeNamed(ctx, name); err == nil && id != fresh {
		return id, nil
	}
	if _, err := engine.ParseUUID(name); err == nil && engine.NodeID(name) != fresh {
		return engine.NodeID(name), nil
	}
	if id, err := n.nodeNamed(ctx, name); err == nil && slices.Contains(ids, id) {
		return id, nil
	}
	return "", engine.ErrNoSuchNode.Because("group %q has no replica on a node %q that could be replaced", t.info.Name, name)
}

// awaitStableStatus waits until the group has a leader and no membership change is in
// progress.
func (n *Node) awaitStableStatus(ctx context.Context, t target) (service.GroupStatus, error) {
	for {
		if gs := n.statusOf(ctx, t.info); gs.Leader != "" && len(gs.Membership.Members) > 0 && gs.Membership.Committed {
			return gs, nil
		}
		n.sleep(ctx, n.cfg.Tick/4)
		if ctx.Err() != nil {
			return service.GroupStatus{}, engine.ErrNoQuorum.Because("group %q has no leader: %s", t.info.Name, ctx.Err())
		}
	}
}

// nextStep returns the next membership step. The result "done" is true once the new replica
// has replaced the old one.
func (n *Node) nextStep(ctx context.Context, t target, old, fresh engine.NodeID) (c engine.Change, done bool, err error) {
	gs, err := n.awaitStableStatus(ctx, t)
	if err != nil {
		return c, false, err
	}
	was, member := gs.Membership.Find(old)
	is, added := gs.Membership.Find(fresh)
	switch {
	case !member && !added:
		return c, false, engine.ErrNoSuchNode.Because("group %q: neither %s nor %s is a member", t.info.Name, n.views.get().nodeName(old), n.views.get().nodeName(fresh))
	case !added:
		return engine.Change{Op: engine.AddLearner, Node: fresh}, false, nil
	case is.Suffrage == engine.Learner && (!member || was.Suffrage == engine.Voter):
		return engine.Change{Op: engine.Promote, Node: fresh}, false, nil
	case member:
		return engine.Change{Op: engine.Remove, Node: old}, false, nil
	}
	return c, true, nil
}

// recordPlacement makes the catalogue's placement match the membership.
func (n *Node) recordPlacement(ctx context.Context, t target, old, fresh engine.NodeID) error {
	if _, err := n.proposeCatalogue(ctx, catalogue.Command{Op: catalogue.OpPlace, ID: t.info.ID, Target: fresh}, nil); err != nil {
		return err
	}
	_, err := n.proposeCatalogue(ctx, catalogue.Command{Op: catalogue.OpUnplace, ID: t.info.ID, Target: old}, nil)
	return err
}

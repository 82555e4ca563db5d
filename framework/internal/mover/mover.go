package mover

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/metadata"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/framework/internal/probation"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/internal/supervisor"
	"github.com/diarchy/diarchy/framework/internal/survey"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Config is what a Mover needs of its node. framework.NodeConfig documents the settings.
type Config struct {
	Tick        time.Duration
	CallTimeout time.Duration

	Views     *view.Latest
	Gossip    *gossip.Listener
	Others    *peercalls.Nodes
	Probation *probation.Watch
	Replicas  *supervisor.Supervisor
	Survey    *survey.Surveyor
	Router    *router.Router
	Catalogue *metadata.Client
	Log       *slog.Logger
}

// A Mover makes membership changes. It keeps no state between calls, and is safe for concurrent use.
type Mover struct{ cfg Config }

// New returns a Mover.
func New(c Config) *Mover { return &Mover{cfg: c} }

// ChangeMembership makes one membership change, or what is still missing of it. ctx must have a deadline.
func (mv *Mover) ChangeMembership(ctx context.Context, group string, r service.ChangeRequest) error {
	return mv.change(ctx, group, func(ctx context.Context, t router.Target) error { return mv.changeIn(ctx, t, r) })
}

// Replace moves a replica from one node to another. ctx must have a deadline.
func (mv *Mover) Replace(ctx context.Context, group, oldNode, newNode string, force bool) error {
	return mv.change(ctx, group, func(ctx context.Context, t router.Target) error { return mv.replaceIn(ctx, t, oldNode, newNode, force) })
}

// Transfer hands a group's leadership to a node, or to one of the leader's choice if that is "".
func (mv *Mover) Transfer(ctx context.Context, t router.Target, to engine.NodeID) error {
	return mv.changeOnce(ctx, t, engine.Change{Node: to}, 0, false)
}

// change runs an operator's change of a group's members, and ends it when the group is destroyed. It would
// otherwise wait for a leader until its time is over, and keep the moves of other groups waiting.
func (mv *Mover) change(ctx context.Context, group string, change func(context.Context, router.Target) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t, err := mv.resolveRecovered(ctx, group)
	if err != nil {
		return err
	}
	if mv.cfg.Views.Get().ByID[t.Info.ID] == nil {
		return mv.cfg.Router.ClientError(change(ctx, t)) // the catalogue has lost the group, or has not seen it yet
	}
	destroyed := func(v *view.View) bool { return v.ByID[t.Info.ID] == nil }
	var watching sync.WaitGroup
	watching.Go(func() { mv.cfg.Catalogue.Await(ctx, destroyed); cancel() })
	err = change(ctx, t)
	cancel()
	watching.Wait()
	if err != nil && destroyed(mv.cfg.Views.Get()) {
		return engine.ErrNoSuchGroup.Because("group %q has been destroyed meanwhile", t.Info.Name)
	}
	return mv.cfg.Router.ClientError(err)
}

// changeIn makes one step of a membership change, or what is still missing of it.
func (mv *Mover) changeIn(ctx context.Context, t router.Target, r service.ChangeRequest) error {
	if v := mv.cfg.Views.Get(); v.ByID[t.Info.ID] != nil && v.ByID[t.Info.ID].ChangesByEras(v.State) {
		return mv.changeByEra(ctx, t, r)
	}
	id, err := mv.memberNamed(ctx, t.Info, r.Node, r.Op == engine.AddLearner)
	if err != nil {
		return err
	}
	if v := mv.cfg.Views.Get(); v.ByID[t.Info.ID] != nil { // the leader would refuse too, but the group may have none
		if err := v.ByID[t.Info.ID].CheckMembersCanChange(v.State); err != nil {
			return err
		}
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
		if err := mv.cfg.Views.Get().State.CheckVotes(id); err != nil && r.Op == engine.Promote {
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

// changeByEra is changeIn for a group whose engine has fixed members. Each change is a move.
func (mv *Mover) changeByEra(ctx context.Context, t router.Target, r service.ChangeRequest) error {
	id, err := mv.memberNamed(ctx, t.Info, r.Node, r.Op != engine.Remove)
	if err != nil {
		return err
	}
	calledOff := false
	if r.Op == engine.Remove {
		calledOff, err = mv.cancelMove(ctx, t, id, r)
	}
	if err != nil {
		return err
	}
	_, err = mv.move(ctx, t, r.Force, func(g plan.Group) (*catalogue.Move, error) {
		if r.BasedOn != 0 && !calledOff && g.CheckSteady() == nil && r.BasedOn != g.Status.Membership.ID {
			return nil, engine.ErrMembershipChanged
		}
		return g.ChangeByEra(engine.Change{Op: r.Op, Node: id})
	})
	if calledOff && errors.Is(err, engine.ErrNoSuchNode) {
		return nil
	}
	return err
}

// resolveRecovered finds the group of a membership change. It first waits until the
// catalogue knows of the group's latest recovery. Before that, a new replica would get the old
// incarnation, and would be stopped when the catalogue learns of the recovery.
func (mv *Mover) resolveRecovered(ctx context.Context, group string) (router.Target, error) {
	for {
		mv.cfg.Catalogue.Renew(ctx)
		t, err := mv.cfg.Catalogue.Resolve(ctx, group)
		if err != nil {
			return t, err
		}
		known := true
		for _, rep := range mv.cfg.Survey.AskReplicas(ctx, t.Info.ID, t.Info.Placed) {
			known = known && rep.Incarnation <= t.Info.Incarnation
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
func (mv *Mover) memberNamed(ctx context.Context, info *service.GroupInfo, name string, adding bool) (engine.NodeID, error) {
	id, err := mv.cfg.Catalogue.NodeNamed(ctx, name)
	if adding || err == nil && slices.Contains(info.Placed, id) {
		return id, err
	}
	v := mv.cfg.Views.Get()
	for _, m := range slices.Concat(info.Placed, peercalls.MemberIDs(mv.cfg.Replicas.Membership(info.ID))) {
		if hadName(v.Nodes[m], name) || string(m) == name {
			return m, nil
		}
	}
	if _, notID := engine.ParseUUID(name); notID == nil {
		return engine.NodeID(name), nil // a member whose node has left the cluster
	}
	return id, err
}

// hadName reports whether another node has taken this name over from n, which may be nil. Most nodes have no former name,
// so the empty one must not match.
func hadName(n *catalogue.Node, name string) bool { return n != nil && name != "" && n.Former == name }

// recordVote tells the catalogue of a promotion or a demotion. Neither needs the catalogue, so a
// failure is only logged.
func (mv *Mover) recordVote(ctx context.Context, t router.Target, c engine.Change) {
	if mv.cfg.Views.Get().State.FeatureLevel() < level.Moves {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*mv.cfg.CallTimeout)
	defer cancel()
	if _, err := mv.cfg.Catalogue.Change(ctx, catalogue.Command{Op: catalogue.OpVote, ID: t.Info.ID, Target: c.Node, Cancel: c.Op == engine.Demote}); err != nil {
		mv.cfg.Log.Warn("the catalogue may not know how many voters the group should have: repeat the command later", "group", t.Info.Name, "step", c.Op, "err", err)
	}
}

// remove removes a member from the group, and then from the catalogue, so that its node
// stops the replica.
func (mv *Mover) remove(ctx context.Context, t router.Target, c engine.Change, r service.ChangeRequest) error {
	unplace := catalogue.Command{Op: catalogue.OpUnplace, ID: t.Info.ID, Target: c.Node}
	if g := mv.cfg.Views.Get().ByID[t.Info.ID]; g != nil && plan.RemovalTies(g, c.Node) {
		unplace.Tie = catalogue.Tied
	}
	calledOff, err := mv.cancelMove(ctx, t, c.Node, r)
	if err != nil {
		return err
	}
	if calledOff {
		r.BasedOn = 0
	}
	switch err := mv.changeAtLeader(ctx, t, c, r.BasedOn, r.Force); {
	case err == nil:
	case errors.Is(err, engine.ErrNoSuchNode) && (calledOff || slices.Contains(t.Info.Placed, c.Node)):
		// The node has a replica but is no member: an earlier call was interrupted.
	default:
		return err
	}
	if _, err := mv.cfg.Catalogue.Propose(ctx, unplace, nil); err != nil {
		return engine.ErrMaybe.Because("the node is no longer a member, but the catalogue may still list its replica: %s; repeat the command", err)
	}
	return nil
}

// changeAtLeader makes one membership step at the leader. If leadership moves before the step is
// made, changeAtLeader continues at the new leader. Leadership always moves if the leader itself is
// to be removed. If an earlier try has already made the step, changeAtLeader succeeds.
func (mv *Mover) changeAtLeader(ctx context.Context, t router.Target, c engine.Change, basedOn uint64, force bool) error {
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
			again = time.Since(refused) < replica.ContactBound || time.Since(refused) < metadata.NodeReturnTimeout && mv.willKeepQuorum(ctx, t, c)
		}
		if (again || e.Code == engine.CodeConflict || uncertain) && mv.isDone(ctx, t, c) {
			return nil
		}
		if waits = router.RetryReason(ctx, waits, err); !again || !notify.Sleep(ctx, mv.cfg.Tick/4) {
			return waits
		}
	}
}

// willKeepQuorum reports whether a majority of the voters will be running after a step. It asks
// the voters themselves, because the leader may not have heard from all of them lately.
func (mv *Mover) willKeepQuorum(ctx context.Context, t router.Target, c engine.Change) bool {
	gs := mv.cfg.Survey.GroupStatus(ctx, t.Info)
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
func (mv *Mover) isDone(ctx context.Context, t router.Target, c engine.Change) bool {
	members, settled := mv.cfg.Survey.GroupReports(ctx, t.Info).Settled()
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
func (mv *Mover) changeOnce(ctx context.Context, t router.Target, c engine.Change, basedOn uint64, force bool) error {
	q := &peerpb.MemberRequest{Group: t.Info.ID[:], Op: uint32(c.Op), Node: string(c.Node), BasedOn: basedOn, Force: force}
	_, err := router.ToLeader(ctx, mv.cfg.Router, t,
		func(g *replica.Group) (*peerpb.Empty, error) { return nil, ApplyChange(ctx, g, q) },
		func(p *peer.Peer) (*peerpb.Empty, error) {
			ask := func(ctx context.Context) (*peerpb.Empty, error) {
				ctx, sent := peer.WatchSent(ctx)
				_, err := p.Member(ctx, q)
				return nil, p.CallError(err, true, sent.Load())
			}
			if c.Op == 0 { // a successful transfer ends with another leader, which AskLeader would treat as an error
				return ask(ctx)
			}
			return peer.AskLeader(ctx, mv.cfg.Others.Peers, t.Info.ID, p.Node, false, ask)
		})
	return err
}

// ApplyChange is the end of changeOnce on the leader's node, whether it was forwarded or not.
func ApplyChange(ctx context.Context, g *replica.Group, q *peerpb.MemberRequest) error {
	if q.Op == 0 {
		return g.Transfer(ctx, engine.NodeID(q.Node))
	}
	return g.Change(ctx, engine.Change{Op: engine.ChangeOp(q.Op), Node: engine.NodeID(q.Node)}, q.BasedOn, q.Force)
}

// replaceIn is Node.Replace.
func (mv *Mover) replaceIn(ctx context.Context, t router.Target, oldNode, newNode string, force bool) (err error) {
	var old, fresh engine.NodeID
	for begun := time.Now(); ; {
		if fresh, err = mv.cfg.Catalogue.NodeNamed(ctx, newNode); err == nil {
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
		// Try again for a while if a node does not respond or is unknown. It may be coming
		// back with an empty disk, and then first has to join as a new node and take over
		// its old name.
		joining := err != nil && engine.AsError(err).Code == engine.CodeNoSuchNode
		if !(old == fresh && peer.IsUnreachable(err)) && !joining || time.Since(begun) > metadata.NodeReturnTimeout || !notify.Sleep(ctx, mv.cfg.Tick/4) {
			return err
		}
		mv.cfg.Catalogue.Refresh(ctx)
	}
}

// replicaToReplace finds the replica to remove. If the new node has taken over the old
// node's name, both nodes have this name, and the old node's replica is returned.
func (mv *Mover) replicaToReplace(ctx context.Context, t router.Target, name string, fresh engine.NodeID) (engine.NodeID, error) {
	v := mv.cfg.Views.Get()
	ids := slices.Concat(t.Info.Placed, peercalls.MemberIDs(mv.cfg.Survey.GroupStatus(ctx, t.Info).Membership))
	for _, id := range service.SortedIDs(ids) {
		c := v.Nodes[id]
		if id != fresh && (string(id) == name || c != nil && c.Name == name || hadName(c, name)) {
			return id, nil
		}
	}
	// An earlier call may have removed the old node from the group.
	if id, err := mv.cfg.Catalogue.NodeNamed(ctx, name); err == nil && id != fresh {
		return id, nil
	}
	if _, err := engine.ParseUUID(name); err == nil && engine.NodeID(name) != fresh {
		return engine.NodeID(name), nil
	}
	if id, err := mv.cfg.Catalogue.NodeNamed(ctx, name); err == nil && slices.Contains(ids, id) {
		return id, nil
	}
	return "", engine.ErrNoSuchNode.Because("group %q has no replica on a node %q that could be replaced", t.Info.Name, name)
}

package operator

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// moves is what the operator remembers of the commands that change members.
type moves struct {
	// given has the votes that the operator has given up, and when each came back, if it has.
	given map[vote]time.Time
	// open has the commands that have begun, and have neither succeeded nor been refused.
	open map[*command]bool
	// moving has the commands that may have given a node a vote.
	moving map[string]bool
	// drained has the nodes that may be marked as draining.
	drained map[string]bool
}

// allGroups stands for the groups of a drain.
const allGroups = ""

// A vote is what a command gives up. The command can do so twice, if it is repeated after another has
// moved a vote to its node.
type vote struct {
	group, node string
	after       int // so many other commands
}

// move notes when a command that changes the members of a group is open, and whose votes it gives up.
func (o *Operator) move(c command, group string, givesUp ...string) command {
	return command{c.line, func(ctx context.Context, cl *client.Client) error {
		o.mu.Lock()
		if len(givesUp) == 0 || group == allGroups {
			o.moving[c.line] = true
		}
		others := len(o.moving)
		if o.moving[c.line] {
			others--
		}
		for _, node := range givesUp {
			o.given[vote{group, node, others}] = time.Time{}
		}
		o.open[&c] = true
		o.mu.Unlock()
		err := c.do(ctx, cl)
		if err == nil || refused(err) {
			o.mu.Lock()
			defer o.mu.Unlock()
			delete(o.open, &c)
		}
		return err
	}}
}

// regain notes that a vote has come back, unless another command may take it away.
func (o *Operator) regain(group, node string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	newest := vote{after: -1}
	for v, back := range o.given {
		if v.group == group && v.node == node && back.IsZero() && v.after > newest.after {
			newest = v
		}
	}
	if newest.after >= 0 && len(o.open) == 0 {
		o.given[newest] = time.Now()
	}
}

// checkVoters checks that a group has the voters that it was created with, but for those that
// the operator has given up.
func (o *Operator) checkVoters(s *pb.GroupStatusResponse) {
	if leaderOf(s) == nil || s.GetInfo().GetIncarnation() > 0 { // a recovery chooses the members anew
		return
	}
	should := int(s.GetInfo().GetSpec().GetReplicas())
	if s.GetInfo().GetSpec().GetEngine() == "vsr" || s.GetInfo().GetEra() > 0 {
		should = min(should, vsr.VotersMax-1) // a replacement has no room for one more
	}
	if s.GetInfo().GetSystem() {
		should = min(should, 3)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for v, back := range o.given {
		if (v.group == allGroups || v.group == nameOf(s)) && (back.IsZero() || time.Since(back) <= 2*lookFor) { // the status may be so old
			should--
		}
	}
	if has := len(voters(s)); has < should {
		o.w.Fail("a group keeps its voters", "%s has %d voters and should have %d", nameOf(s), has, should)
	}
}

var verbs = map[pb.ChangeOp]string{
	pb.ChangeOp_CHANGE_OP_ADD_LEARNER: "add-learner", pb.ChangeOp_CHANGE_OP_PROMOTE: "promote",
	pb.ChangeOp_CHANGE_OP_DEMOTE: "demote", pb.ChangeOp_CHANGE_OP_REMOVE: "remove",
}

func (o *Operator) change(group string, op pb.ChangeOp, node string) command {
	c := commandf(func(ctx context.Context, cl *client.Client) error {
		return cl.Group(group).ChangeMembership(ctx, op, node, 0, false)
	}, "group %s %s %s", verbs[op], group, node)
	if op == pb.ChangeOp_CHANGE_OP_DEMOTE || op == pb.ChangeOp_CHANGE_OP_REMOVE {
		return o.move(c, group, node)
	}
	return o.unlessLost(node, o.move(c, group))
}

func (o *Operator) replace(group, old, fresh string) command {
	c := commandf(func(ctx context.Context, cl *client.Client) error {
		return cl.Group(group).Replace(ctx, old, fresh, false)
	}, "group replace %s %s %s", group, old, fresh)
	if old == fresh { // the old replica goes first
		return o.move(c, group, old)
	}
	return o.unlessLost(fresh, o.move(c, group))
}

// unlessLost is for a command that needs a node. If it fails and that node is not meant to run, the
// operator takes that for a refusal, and does not repeat it.
func (o *Operator) unlessLost(node string, c command) command {
	return command{c.line, func(ctx context.Context, cl *client.Client) error {
		err := c.do(ctx, cl)
		if computer := o.w.Computer(node); err != nil && computer != nil && !computer.Enabled() {
			return &client.Error{Code: pb.CodeNoSuchNode, Happened: client.HappenedOf(err), Message: "the node is switched off: " + err.Error()}
		}
		return err
	}}
}

// changeMembers takes a node one or two steps into a group or out of it.
func (o *Operator) changeMembers(ctx context.Context, r *rand.Rand) {
	changeMembersOf(ctx, o, r, o.anyGroup(ctx, r))
}

func changeMembersOf(ctx context.Context, o *Operator, r *rand.Rand, s *pb.GroupStatusResponse) {
	nodes := o.nodes()
	if s == nil || len(nodes) == 0 {
		return
	}
	const add, promote = pb.ChangeOp_CHANGE_OP_ADD_LEARNER, pb.ChangeOp_CHANGE_OP_PROMOTE
	const demote, remove = pb.ChangeOp_CHANGE_OP_DEMOTE, pb.ChangeOp_CHANGE_OP_REMOVE
	node, ways := plan.OneOf(r, nodes...).Name, [][]pb.ChangeOp{{add}, {add, promote}, {add, promote}, {add, remove}}
	switch replicaOn(s, node).GetSuffrage() {
	case "learner":
		ways = [][]pb.ChangeOp{{promote}, {remove}}
	case "voter":
		ways = [][]pb.ChangeOp{{demote}, {demote, promote}, {remove}, {remove, add, promote}}
	}
	if o.w.Drivers[s.GetInfo().GetSpec().GetEngine()].Features.HasFixedMembers() { // it has no learners
		ways = [][]pb.ChangeOp{{promote}, {promote, remove}}
		if replicaOn(s, node) != nil {
			ways = [][]pb.ChangeOp{{remove}, {remove, promote}}
		}
	}
	for _, op := range plan.OneOf(r, ways...) {
		if (op == demote || op == remove) && !o.w.Spend(world.FewerVoters) || o.finish(ctx, r, o.change(nameOf(s), op, node)) != nil {
			return
		}
		if o.w.Count("group " + verbs[op]); op == promote {
			o.regain(nameOf(s), node)
		}
	}
}

// replicaOn returns a node's replica, or nil.
func replicaOn(s *pb.GroupStatusResponse, node string) *pb.ReplicaStatus {
	for _, r := range s.GetReplicas() {
		if r.GetName() == node {
			return r
		}
	}
	return nil
}

// outside returns the nodes that have no replica of a group.
func (o *Operator) outside(s *pb.GroupStatusResponse) []*world.Computer {
	return slices.DeleteFunc(o.nodes(), func(c *world.Computer) bool { return replicaOn(s, c.Name) != nil })
}

func (o *Operator) replaceReplica(ctx context.Context, r *rand.Rand) {
	s := o.anyGroup(ctx, r)
	if free := o.outside(s); len(free) > 0 && len(s.GetReplicas()) > 0 {
		c := o.replace(nameOf(s), plan.OneOf(r, s.GetReplicas()...).GetName(), plan.OneOf(r, free...).Name)
		o.count("a replica is replaced", o.finish(ctx, r, c))
	}
}

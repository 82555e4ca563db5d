package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
)

func (o *Operator) addNode(ctx context.Context, _ *rand.Rand) {
	o.mu.Lock()
	next := o.w.Plan.Setup.Nodes + o.added
	o.added++
	o.mu.Unlock()
	if next < len(o.w.Computers) {
		c := o.w.Computers[next]
		o.w.Say("operator", "starts the new node %s", c.Name)
		c.Enable()
		if o.awaitReady(ctx, c) != nil {
			o.w.Count("a node is added")
		}
	}
}

func (o *Operator) drainNode(ctx context.Context, r *rand.Rand) {
	if nodes := o.nodes(); len(nodes) > 1 {
		shrink := r.IntN(4) == 0 && o.w.Spend(world.FewerVoters)
		c, again := plan.OneOf(r, nodes...), r.IntN(2) == 0
		_, node := c.Running()
		staysOut := again && node != nil && o.clusterLevel(ctx, r) >= level.StaysOut
		if o.finish(ctx, r, o.drain(c.Name, shrink)) == nil && staysOut {
			o.startDeparted(ctx, c, node.ID())
		}
	}
}

func (o *Operator) clusterLevel(ctx context.Context, r *rand.Rand) int {
	cl := o.client(r)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, lookFor)
	defer cancel()
	s, _ := cl.ReleaseStatus(ctx)
	return int(s.GetLevel())
}

// startDeparted starts a drained node again, as a careless service manager would. Mend waits until
// it has stopped by itself.
func (o *Operator) startDeparted(ctx context.Context, c *world.Computer, id engine.NodeID) {
	for c.Enabled() {
		if !world.Sleep(ctx, time.Second) {
			return
		}
	}
	o.mu.Lock()
	o.departed = append(o.departed, id)
	o.mu.Unlock()
	o.w.Say("operator", "starts %s again, which has left for good", c.Name)
	o.w.Count("a drained node is started again")
	c.Enable()
}

// drain moves one replica after the other. If the cluster refuses, the node stays.
func (o *Operator) drain(node string, shrink bool) command {
	c := commandf(func(ctx context.Context, cl *client.Client) error {
		o.mu.Lock()
		o.drained[node] = true
		o.mu.Unlock()
		for {
			step, err := cl.DrainNode(ctx, &pb.DrainNodeRequest{Node: node, Shrink: shrink, AcceptLoss: true})
			if refused(err) {
				o.w.Count("a drain is refused")
				if _, err := cl.DrainNode(ctx, &pb.DrainNodeRequest{Node: node, Cancel: true}); err != nil {
					return err
				}
			}
			if err != nil || step.GetDone() {
				o.count("a node is drained", err)
				return err
			}
			o.w.Say("operator", "the replica of %s has moved from %s to %q", step.GetGroup(), node, step.GetTo())
		}
	}, "node drain %s --i-accept-loss", node)
	if shrink {
		c.line += " --shrink"
		return o.move(c, allGroups, node)
	}
	return o.move(c, allGroups)
}

// loseNode switches a node off for good. Its replicas are left to replace_after, or drained.
func (o *Operator) loseNode(ctx context.Context, r *rand.Rand) {
	nodes := o.nodes()
	if len(nodes) < 3 || !o.w.Spend(world.FewerVoters) {
		return
	}
	c := plan.OneOf(r, nodes...)
	if s := o.anyGroup(ctx, r); len(s.GetReplicas()) > 0 { // small groups are hit as often as large ones
		c = cmp.Or(o.w.Computer(plan.OneOf(r, s.GetReplicas()...).GetName()), c)
	}
	o.mu.Lock()
	o.lost = c
	o.mu.Unlock()
	o.w.Say("fault", "%s is gone for good", c.Name)
	o.w.Count("a node is lost for good")
	c.Disable()
	c.PowerCut()
	if o.w.Plan.Setup.ReplaceAfter == 0 && world.Sleep(ctx, plan.Between(r, 0, 5*time.Second)) {
		_ = o.run(ctx, r, o.drain(c.Name, false))
	}
}

// replacedWithin is how long replace_after may take beyond its own time: gossip must notice the
// loss, and the groups move one after the other.
const replacedWithin = time.Minute

// settleLostNode deals with the replicas of the node that is gone for good. First replace_after
// must move all that it can. Then the operator drains the others, or, if a group has no quorum
// without the node, finds that it can be started after all.
func (m *mending) settleLostNode() error {
	if m.lost == nil {
		return nil
	}
	var left, movable, hopeless []string
	systemWorks := false
	for _, s := range m.seen {
		systemWorks = systemWorks || s.GetInfo().GetSystem() && leaderOf(s) != nil
		switch {
		case replicaOn(s, m.lost.Name) == nil:
			continue
		case leaderOf(s) == nil && (needs(s, m.lost.Name) || time.Since(m.began) > replacedWithin):
			hopeless = append(hopeless, nameOf(s))
		case leaderOf(s) != nil && slices.ContainsFunc(m.outside(s), func(c *world.Computer) bool { return !m.drained[c.Name] }):
			movable = append(movable, nameOf(s))
		}
		left = append(left, nameOf(s))
	}
	after := m.w.Plan.Setup.ReplaceAfter
	switch waits := after > 0 && systemWorks && len(movable) > 0; {
	case len(left) == 0:
		if after > 0 && !m.drained[m.lost.Name] {
			m.w.Count("replace_after has emptied a node")
		}
		m.lost = nil
		return nil
	case waits && time.Since(m.began) < after+replacedWithin:
	case waits && len(hopeless) > 0:
		m.w.Fail("a lost group does not block replacements", "%v still have a replica on %s, which is gone; %v cannot be repaired", movable, m.lost.Name, hopeless)
	case waits:
		m.w.Fail("a node that is gone is replaced", "%v still have a replica on %s", movable, m.lost.Name)
	case len(hopeless) > 0:
		m.startLost(hopeless)
	case !slices.ContainsFunc(m.seen, func(s *pb.GroupStatusResponse) bool { return leaderOf(s) == nil }):
		return errors.Join(fmt.Errorf("%v had a replica on a node that is gone", left), m.attempt(m.drain(m.lost.Name, true)))
	}
	return fmt.Errorf("%v have a replica on a node that is gone", left)
}

// needs reports whether a group has no quorum without a node.
func needs(s *pb.GroupStatusResponse, node string) bool {
	all := len(voters(s))
	return all == 0 || all <= 2 && replicaOn(s, node).GetSuffrage() == "voter"
}

func (m *mending) startLost(neededBy []string) {
	m.w.Say("operator", "%v need %s, which can be started after all", neededBy, m.lost.Name)
	m.w.Count("a lost node is needed again")
	m.lost.Enable()
	m.lost = nil
}

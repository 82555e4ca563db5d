package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/lab/dev"
)

// targets are the nodes that a fault is injected into: the leader and one follower.
type targets struct {
	*agentCluster
	leader, follower *dev.Node
	onFault          func()
	site             string // the one to lose
}

type undoFunc = func(context.Context) error

var agentFaults = map[string]func(*targets, context.Context) (undoFunc, error){
	"kill-leader":     func(v *targets, _ context.Context) (undoFunc, error) { return v.kill(v.leader), nil },
	"kill-follower":   func(v *targets, _ context.Context) (undoFunc, error) { return v.kill(v.follower), nil },
	"pause-leader":    (*targets).pause,
	"cut-leader":      (*targets).cut,
	"cut-one-way":     (*targets).blockIncoming,
	"slow-disk":       (*targets).slowDisk,
	"slow-follower":   (*targets).slowFollower,
	"full-disk":       (*targets).fullDisk,
	"slow-network":    (*targets).slowNetwork,
	"kill-plugin":     (*targets).killPlugin,
	"rolling-restart": (*targets).restartAll,
	"add-remove":      (*targets).replace,
	"transfer":        (*targets).transfer,
	"switch-engine":   (*targets).switchEngine,

	loseSite:             (*targets).loseSite,
	"forget-connections": (*targets).forgetConnections,
	"lose-long-packets":  (*targets).loseLongPackets,
	"narrow-leader":      (*targets).narrowLeader,
	"flap-leader":        (*targets).flapLeader,
}

// suffers is the value of Contestant.Suffers for Agents.
func (a Agents) suffers(fault string, w Work) string {
	if fault == "kill-plugin" && !strings.HasPrefix(w.Machine, "plugin:") {
		return fmt.Sprintf("its state machine, %s, does not run in its own process: use --machine plugin:kv", w.Machine)
	}
	return lacksTransfer(a.Implementation, fault)
}

const noTransfer = "it cannot transfer leadership"

// lacksTransfer returns a reason if a fault needs leadership transfer, and the engine has none.
func lacksTransfer(d engine.Driver, fault string) string {
	if d.Features.NoTransfer && (fault == "transfer" || fault == "flap-leader") {
		return noTransfer
	}
	return ""
}

// Break implements Breakable.
func (c *agentCluster) Break(ctx context.Context, fault string, onFault func()) (func(context.Context) error, error) {
	v, err := c.targets(ctx)
	if err != nil {
		return nil, err
	}
	t := trialNamed(fault)
	v.onFault, v.site = onFault, cmp.Or(t.site, c.siteOf(v.leader))
	return agentFaults[t.faultKind.name](v, ctx)
}

func (c *agentCluster) targets(ctx context.Context) (*targets, error) {
	s, err := c.nodes.AwaitGroup(ctx, groupName, func(*pb.GroupStatusResponse) error { return nil })
	if err != nil {
		return nil, err
	}
	v := &targets{agentCluster: c}
	if v.leader, err = c.nodes.Leader(s); err != nil {
		return nil, err
	}
	for _, n := range c.nodes.Nodes {
		if n != v.leader && !c.isStandby(n) {
			v.follower = n
		}
	}
	return v, nil
}

// Whole implements Breakable.
func (c *agentCluster) Whole(ctx context.Context) error {
	var want uint64 // the leader's last command in the first status; under load, a later status would have a higher number
	_, err := c.nodes.AwaitGroup(ctx, groupName, func(s *pb.GroupStatusResponse) error {
		here := 0
		for _, r := range s.GetReplicas() {
			if want == 0 && r.GetNode() == s.GetLeader() {
				want = r.GetNumber()
			}
		}
		for _, r := range s.GetReplicas() {
			if r.GetReachable() && r.GetMachine().GetState() == "running" && c.inItsRole(r) && r.GetNumber() >= want && want > 0 {
				here++
			}
		}
		if here < len(c.nodes.Nodes) {
			return fmt.Errorf("%d of %d replicas have caught up: %s", here, len(c.nodes.Nodes), strings.Join(s.GetProblems(), "; "))
		}
		return nil
	})
	return err
}

func (c *agentCluster) start(ctx context.Context, nodes ...*dev.Node) error {
	for _, n := range nodes {
		if err := n.Start(); err != nil {
			return err
		}
	}
	c.away = nil
	ctx, cancel := context.WithTimeout(ctx, startWithin)
	defer cancel()
	for _, n := range nodes {
		if err := n.WaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (v *targets) kill(n *dev.Node) undoFunc {
	v.away = []*dev.Node{n}
	v.onFault()
	n.Process().Kill()
	return func(ctx context.Context) error { return v.agentCluster.start(ctx, n) }
}

func (v *targets) pause(context.Context) (undoFunc, error) {
	v.onFault()
	err := v.leader.Process().Pause()
	return func(context.Context) error { return v.leader.Process().Resume() }, err
}

func (v *targets) cut(context.Context) (undoFunc, error) {
	v.onFault()
	err := v.nodes.Cut(v.leader)
	return v.heal, err
}

func (v *targets) heal(context.Context) error { return v.nodes.Heal(v.leader) }

func (v *targets) blockIncoming(context.Context) (undoFunc, error) {
	v.onFault()
	return v.heal, v.nodes.Deafen(v.leader)
}

func (v *targets) slowDisk(context.Context) (undoFunc, error) {
	v.onFault()
	err := v.setDisk(v.leader, slowSync)
	return func(context.Context) error { return v.setDisk(v.leader, 0) }, err
}

func (v *targets) slowFollower(context.Context) (undoFunc, error) {
	slow := v.follower
	if l := v.work.Layout; l != nil {
		near := v.nodesIn(l.topology().NearestFollower(v.siteOf(v.leader)))
		slow = near[slices.IndexFunc(near, func(n *dev.Node) bool { return n != v.leader })]
	}
	v.onFault()
	err := errors.Join(v.setDisk(slow, slowSync), v.setDistances(slow))
	return func(context.Context) error { return errors.Join(v.setDisk(slow, 0), v.setDistances(nil)) }, err
}

func (v *targets) fullDisk(context.Context) (undoFunc, error) {
	v.onFault()
	err := v.nodes.FullDisk(v.leader)
	return func(ctx context.Context) error {
		if err := v.setDisk(v.leader, 0); err != nil {
			return err
		}
		s, err := v.leader.RPC().GroupStatus(ctx, &pb.GroupStatusRequest{Group: groupName, Local: true})
		if err != nil {
			return err
		}
		for _, r := range s.GetReplicas() {
			if r.GetName() == v.leader.Name && r.GetRole() == "stopped" {
				v.away = []*dev.Node{v.leader}
				v.leader.Process().Kill()
				return v.agentCluster.start(ctx, v.leader)
			}
		}
		return nil
	}, err
}

func (v *targets) slowNetwork(context.Context) (undoFunc, error) {
	v.onFault()
	err := v.setLinks(true)
	return func(context.Context) error { return v.setLinks(false) }, err
}

func (v *targets) killPlugin(ctx context.Context) (undoFunc, error) {
	pid, err := v.leader.PluginPID(ctx, strings.TrimPrefix(v.work.Machine, "plugin:"), groupName)
	if err != nil {
		return nil, err
	}
	p, err := offspring.Find(pid)
	if err != nil {
		return nil, err
	}
	v.onFault()
	return nil, p.Kill()
}

func (v *targets) restartAll(ctx context.Context) (undoFunc, error) {
	v.onFault()
	order := []*dev.Node{}
	for _, n := range v.nodes.Nodes {
		if n != v.leader {
			order = append(order, n)
		}
	}
	for _, n := range append(order, v.leader) {
		v.away = []*dev.Node{n}
		if err := n.Process().Stop(ctx); err != nil {
			return nil, fmt.Errorf("node %s did not stop gracefully: %w", n.Name, err)
		}
		if err := errors.Join(v.agentCluster.start(ctx, n), v.Whole(ctx)); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

func (v *targets) replace(ctx context.Context) (undoFunc, error) {
	v.onFault()
	if err := v.change(ctx, pb.ChangeOp_CHANGE_OP_REMOVE); err != nil {
		return nil, err
	}
	return nil, v.join(ctx)
}

// join adds a new replica on the follower's node.
func (v *targets) join(ctx context.Context) error {
	if err := v.change(ctx, pb.ChangeOp_CHANGE_OP_ADD_LEARNER); err != nil {
		return err
	}
	return v.change(ctx, pb.ChangeOp_CHANGE_OP_PROMOTE)
}

// change makes a membership change. It retries after every error until wholeWithin has passed,
// because the previous change may still be in progress.
func (v *targets) change(ctx context.Context, op pb.ChangeOp) error {
	ctx, cancel := context.WithTimeout(ctx, wholeWithin)
	defer cancel()
	for {
		_, err := v.leader.RPC().ChangeMembership(ctx, &pb.ChangeMembershipRequest{Group: groupName, Op: op, Node: v.follower.Name})
		if err == nil {
			return nil
		}
		if !notify.Sleep(ctx, 50*time.Millisecond) {
			return fmt.Errorf("change the membership: %w", err)
		}
	}
}

func (v *targets) transfer(ctx context.Context) (undoFunc, error) {
	v.onFault()
	_, err := v.leader.RPC().Transfer(ctx, &pb.TransferRequest{Group: groupName, ToNode: v.follower.Name})
	return nil, err
}

func (v *targets) switchEngine(ctx context.Context) (undoFunc, error) {
	other := client.SwitchOptions{Engine: "raft", Durability: "disk"}
	if v.own.Engine == other.Engine {
		other.Engine = "vsr"
	}
	return switcher{v.addrs(), v.tls, other, v.own}.leave(ctx, v.onFault)
}

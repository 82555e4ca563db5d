package dev

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	"connectrpc.com/connect"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/machine/versions"
)

// Bring brings a group to the build with a label of ClusterConfig.Builds, with its state. It does what an operator does: it
// gives the nodes the plugin block, and upgrades the group. If a command has halted the group, it resolves that with the build.
// Last, it prunes the builds. It returns what it has changed, or "" if the group runs that build already.
//
// If the group refuses the build, the error says why, and the group keeps the one that it has. Do not call it concurrently.
func (cl *Cluster) Bring(ctx context.Context, group, label string) (changed string, err error) {
	before, err := cl.AwaitGroup(ctx, group, settled())
	if err == nil {
		err = cl.install(ctx, label)
	}
	if err != nil {
		return "", err
	}
	leader, err := cl.Leader(before)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, cl.prune(ctx, leader)) }()
	machine := "plugin:" + label
	switch m := machineOf(before); {
	case m.GetRuns() == machine:
		return "", nil
	case m.GetState() == "halted":
		changed = fmt.Sprintf("has executed command %d, which had halted it, with %s", m.GetHalted().GetNumber(), label)
		_, err = leader.RPC().Resolve(ctx, &pb.ResolveRequest{Group: group, At: m.GetHalted().GetNumber(), Upgrade: machine, AllowDowngrade: true})
	default:
		changed = "was upgraded to " + label
		_, err = leader.RPC().Upgrade(ctx, &pb.UpgradeRequest{Group: group, Machine: machine, AllowDowngrade: true})
	}
	if e, ok := errors.AsType[*connect.Error](err); ok {
		err = errors.New(e.Message())
	}
	if h := machineOf(before).GetHalted(); err != nil && h != nil {
		return "", &stillHalted{err, h.GetNumber()}
	} else if err != nil {
		return "", err
	}
	isSettled := settled()
	after, err := cl.AwaitGroup(ctx, group, func(s *pb.GroupStatusResponse) error {
		if runs := machineOf(s).GetRuns(); runs != machine {
			return fmt.Errorf("group %s still runs %s", group, runs)
		}
		return isSettled(s)
	})
	// It is not refused: a save or a change of branch says which build is wanted, and the state is for development.
	if from, to := machineOf(before).GetVersion(), machineOf(after).GetVersion(); versions.IsDowngrade(from, to) {
		changed += fmt.Sprintf(" (version %s is older than version %s, so a migration may run again)", to, from)
	}
	return changed, err
}

// stillHalted is the refusal of a group that is halted at a command.
type stillHalted struct {
	error
	at uint64
}

// settled returns a condition for one call of AwaitGroup: the replicas that can be reached run the same machine, and have
// executed the log or are halted in it. A machine that runs may still be on its way to a command that crashes it.
// Entries that come after the first status do not count, because under load a replica never has them all.
func settled() func(*pb.GroupStatusResponse) error {
	var id string // the group may be created again
	var end uint64
	return func(s *pb.GroupStatusResponse) error {
		if s.GetInfo().GetId() != id {
			id, end = s.GetInfo().GetId(), 0
			for _, r := range s.GetReplicas() {
				end = max(end, r.GetLast())
			}
		}
		leading := machineOf(s)
		for _, r := range s.GetReplicas() {
			switch m := r.GetMachine(); {
			case !r.GetReachable() && r.GetNode() != s.GetLeader():
			case m.GetState() != "running" && m.GetState() != "halted":
				return fmt.Errorf("the machine of group %s on %s is %s: %s", s.GetInfo().GetSpec().GetName(), r.GetName(), m.GetState(), m.GetError())
			case m.GetState() != leading.GetState(), m.GetRuns() != leading.GetRuns(), m.GetState() == "running" && r.GetApplied() < min(end, r.GetLast()):
				return fmt.Errorf("the replica of group %s on %s is still behind", s.GetInfo().GetSpec().GetName(), r.GetName())
			}
		}
		return nil
	}
}

// machineOf returns the leader's machine.
func machineOf(s *pb.GroupStatusResponse) *pb.MachineStatus {
	for _, r := range s.GetReplicas() {
		if r.GetNode() == s.GetLeader() {
			return r.GetMachine()
		}
	}
	return nil
}

// install makes the running nodes load the block of a build, unless they have started with it.
func (cl *Cluster) install(ctx context.Context, label string) error {
	if err := cl.writeConfigs(); err != nil {
		return err
	}
	for _, n := range cl.Nodes {
		for told := false; cl.stateOf(n) == StateRunning; told = true {
			_, err := n.RPC().PluginInfo(ctx, &pb.PluginInfoRequest{Name: label})
			if err == nil {
				break
			}
			if !told && n.Process().Signal(syscall.SIGHUP) != nil || !notify.Sleep(ctx, 20*time.Millisecond) {
				return fmt.Errorf("node %s has not loaded %s: %w (its log: %s)", n.Name, label, err, n.Log)
			}
		}
	}
	return nil
}

// prune removes the old builds that no group runs.
func (cl *Cluster) prune(ctx context.Context, ask *Node) error {
	all, err := ask.RPC().ListGroups(ctx, &pb.ListGroupsRequest{})
	if err != nil {
		return nil // the next call prunes
	}
	var inUse []string
	for _, g := range all.GetGroups() {
		s, err := cl.Status(ctx, g.GetSpec().GetName())
		if err != nil {
			return nil
		}
		inUse = append(inUse, strings.TrimPrefix(g.GetSpec().GetMachine(), "plugin:"))
		for _, r := range s.GetReplicas() {
			inUse = append(inUse, strings.TrimPrefix(r.GetMachine().GetRuns(), "plugin:"))
		}
	}
	return errors.Join(cl.c.Builds.Prune(inUse...), cl.writeConfigs())
}

// bringGroups brings the run's groups to the present build, and tells the user. It updates their statuses.
func (r *Run) bringGroups(ctx context.Context, statuses []*pb.GroupStatusResponse) (err error) {
	if r.Present == "" {
		return nil
	}
	failure := ""
	for i, g := range r.Groups {
		changed, refusal := r.bring(ctx, g.Name)
		if statuses[i], err = r.cluster.Status(ctx, g.Name); err != nil {
			return err
		}
		if changed != "" {
			fmt.Fprintf(r.Out, "%s %s\n", g.Name, changed)
		}
		failure += r.refusalText(g.Name, refusal)
	}
	fmt.Fprint(r.Out, failure)
	r.news.setSaveFailure(failure)
	return nil
}

func (r *Run) bring(ctx context.Context, group string) (changed string, refusal error) {
	ctx, cancel := context.WithTimeout(ctx, startWithin)
	defer cancel()
	return r.cluster.Bring(ctx, group, r.Present)
}

package operator

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

// makeMistake gives a command that the cluster must refuse, and checks that nothing changes.
func (o *Operator) makeMistake(ctx context.Context, r *rand.Rand) {
	began := time.Now()
	cl := o.client(r)
	defer cl.Close()
	all, err := statuses(ctx, cl)
	if err != nil || len(all) == 0 || slices.ContainsFunc(all, func(s *pb.GroupStatusResponse) bool { return s.GetInfo().GetSwitch() != nil }) {
		return
	}
	c := plan.OneOf(r, o.mistakes(r, plan.OneOf(r, all...))...)
	if !refused(o.run(ctx, r, c)) || !world.Sleep(ctx, time.Second) {
		return
	}
	after, err := statuses(ctx, cl)
	if err != nil || !o.undisturbed(began) || o.w.Plan.Setup.ReplaceAfter > 0 {
		return
	}
	o.w.Count("a mistake is refused")
	if was, is := arrangement(all), arrangement(after); was != "" && is != "" && was != is {
		o.w.Fail("a refused command changes nothing", "before 'diarchy %s':\n%safter it:\n%s", c.line, was, is)
	}
}

// mistakes returns commands that are wrong whatever other tasks do meanwhile.
func (o *Operator) mistakes(r *rand.Rand, s *pb.GroupStatusResponse) []command {
	name, node := nameOf(s), plan.OneOf(r, o.w.Computers...).Name
	op := plan.OneOf(r, pb.ChangeOp_CHANGE_OP_ADD_LEARNER, pb.ChangeOp_CHANGE_OP_ADD_LEARNER, pb.ChangeOp_CHANGE_OP_PROMOTE, pb.ChangeOp_CHANGE_OP_REMOVE)
	stale := commandf(func(ctx context.Context, cl *client.Client) error {
		return cl.Group(name).ChangeMembership(ctx, op, node, 1<<60, false)
	}, "group %s %s %s --based-on %d", verbs[op], name, node, 1<<60)
	machine := plan.OneOf(r, "builtin:none", ledger.BrokenMachine, ledger.BrokenMachine)
	return []command{
		stale, stale, stale,
		o.switchCommand(name, plan.OneOf(r, client.SwitchOptions{Engine: "none"}, client.SwitchOptions{Durability: "paper"}, client.SwitchOptions{Engine: "raft", Cancel: true})),
		o.create(plan.Group{Name: "large", Engine: "raft", Replicas: len(o.w.Computers) + 1}),
		commandf(func(ctx context.Context, _ *client.Client) error {
			rich := o.clientOf(o.w.Computers[0]) // any other node does not know the engine
			defer rich.Close()
			_, err := rich.CreateGroup(ctx, &pb.GroupSpec{Name: "rare", Engine: world.RareEngine, Machine: ledger.OldMachine, Replicas: 2})
			if err == nil {
				o.w.Fail("a refused command changes nothing", "a group has got a replica on a node without its engine")
			}
			return err
		}, "group create rare --engine %s --replicas 2", world.RareEngine),
		commandf(func(ctx context.Context, cl *client.Client) error { return cl.DestroyGroup(ctx, name, "other") }, "group destroy %s --confirm other", name),
		commandf(func(ctx context.Context, cl *client.Client) error {
			return cl.Group(name).Replace(ctx, "n9", node, false)
		}, "group replace %s n9 %s", name, node),
		commandf(func(ctx context.Context, cl *client.Client) error {
			_, _ = cl.Group(name).TryUpgrade(ctx, ledger.NewMachine) // a dry run must change nothing either
			_, err := cl.Group(name).Upgrade(ctx, machine)
			return err
		}, "group upgrade %s to %s", name, machine),
	}
}

// arrangement describes what commands can change. It is empty if a group has no leader to say so.
func arrangement(all []*pb.GroupStatusResponse) string {
	var b strings.Builder
	for _, s := range all {
		if leaderOf(s) == nil {
			return ""
		}
		g := s.GetInfo()
		fmt.Fprintf(&b, "%s runs %s, with its leader at %q, on", nameOf(s), g.GetSpec().GetMachine(), g.GetLeaderNode()+g.GetLeaderZone())
		for _, r := range s.GetReplicas() {
			fmt.Fprintf(&b, " %s (%s)", r.GetName(), r.GetSuffrage())
		}
		fmt.Fprintf(&b, "; era %d on %s %v, switch %v\n", g.GetEra(), g.GetSpec().GetEngine(), g.GetSpec().GetOptions(), g.GetSwitch())
	}
	return b.String()
}

package operator

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/internal/level"
)

// Install starts the first nodes, and returns when the groups exist.
func (o *Operator) Install() {
	w, setup := o.w, o.w.Plan.Setup
	for _, c := range w.Computers[:setup.Nodes] {
		c.Enable()
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	r := plan.Rand(w.Plan.Seed, "install")
	if setup.Hasty && o.awaitReady(ctx, w.Computers[0]) != nil {
		if err := o.run(ctx, r, o.create(setup.Groups[0])); err != nil && client.CodeOf(err) != pb.CodeUnsupported {
			w.Fail(`"ready" waits for the cluster to form`, "%s was ready, and the next command failed: %v", w.Computers[0].Name, err)
			return
		}
	}
	for _, g := range setup.Groups {
		c := o.create(g)
		if setup.Configured {
			c = commandf(func(ctx context.Context, cl *client.Client) error { _, err := status(ctx, cl, g.Name); return err }, "group status %s", g.Name)
		}
		for err := o.run(ctx, r, c); err != nil; err = o.run(ctx, r, c) {
			if client.CodeOf(err) == pb.CodeUnsupported { // the group needs the newest level
				o.raiseLevel(ctx, r)
			}
			if !world.Sleep(ctx, 500*time.Millisecond) {
				w.Fail("the cluster forms", "%v", err)
				return
			}
		}
	}
}

func (o *Operator) create(g plan.Group) command { return o.createWithQuota(g, 0) }

func (o *Operator) createWithQuota(g plan.Group, quota int64) command {
	return commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.CreateGroup(ctx, &pb.GroupSpec{
			Name: g.Name, Engine: g.Engine, Machine: ledger.OldMachine, Replicas: int64(g.Replicas), Options: g.Options, Quota: quota,
			Limits: &pb.Limits{Sessions: int64(g.Sessions), SessionWindow: int64(g.SessionWindow)}, InheritAccess: true,
		})
		return err
	}, "group create %s --engine %s --replicas %d --quota %s", g.Name, g.Engine, g.Replicas, quotaText(quota))
}

func destroy(group string) command {
	return commandf(func(ctx context.Context, cl *client.Client) error { return cl.DestroyGroup(ctx, group, group) }, "group destroy %s", group)
}

func (o *Operator) createGroup(ctx context.Context, r *rand.Rand) {
	o.createNamed(ctx, r, plan.OneOf(r, "h1", "h2"))
}

func (o *Operator) createNamed(ctx context.Context, r *rand.Rand, name string) {
	g := plan.DrawGroup(r, name, max(1, len(o.nodes())), o.w.Engines)
	if g.Replicas < 3 && !o.w.Spend(world.FewerVoters) {
		g.Replicas = 3
	}
	for _, planned := range o.w.Plan.Setup.Groups {
		if planned.Name == name && o.w.Plan.Setup.Tokens {
			g.Sessions = planned.Sessions // by this, the clients leave room in the table for the check of owners
		}
	}
	o.w.Ledger.Expect(ledger.Create, name)
	var quota int64
	if o.w.Plan.Setup.FormsWith(level.Quotas) && r.IntN(3) == 0 {
		quota = drawQuota(r)
	}
	o.count("a group is created", o.finish(ctx, r, o.createWithQuota(g, quota)))
}

// destroyGroup destroys a group, and often gives its name to a new one.
func (o *Operator) destroyGroup(ctx context.Context, r *rand.Rand) {
	s := o.anyGroup(ctx, r)
	if !o.isOwn(s) {
		return
	}
	name := nameOf(s)
	o.w.Ledger.Expect(ledger.Destroy, name)
	err := o.finish(ctx, r, destroy(name))
	if o.count("a group is destroyed", err); err == nil && r.IntN(3) != 0 {
		o.createNamed(ctx, r, name)
	}
}

// isOwn reports whether the operator has created a group by a command. The agents insist on the
// groups of their configuration.
func (o *Operator) isOwn(s *pb.GroupStatusResponse) bool {
	setup := o.w.Plan.Setup
	configured := setup.Configured && slices.ContainsFunc(setup.Groups, func(g plan.Group) bool { return g.Name == nameOf(s) })
	return !configured && slices.Contains(o.w.Ledger.Groups(), nameOf(s))
}

// eitherWay lets a group change between the ledger's versions, which have no migrations.
var eitherWay = client.UpgradeOptions{AllowDowngrade: true}

func (o *Operator) upgradeMachine(ctx context.Context, r *rand.Rand) {
	s := o.anyGroup(ctx, r)
	if !o.isOwn(s) {
		return
	}
	to := ledger.NewMachine
	if s.GetInfo().GetSpec().GetMachine() == to {
		to = ledger.OldMachine
	}
	o.count("a machine is upgraded", o.finish(ctx, r, commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.Group(nameOf(s)).UpgradeWith(ctx, to, eitherWay)
		return err
	}, "group upgrade %s to %s", nameOf(s), to)))
}

func (o *Operator) raiseLevel(ctx context.Context, r *rand.Rand) {
	err := o.finish(ctx, r, commandf(func(ctx context.Context, cl *client.Client) error { return cl.FinishUpgrade(ctx) }, "upgrade finish"))
	if o.w.Plan.Setup.ManualUpgrade && o.w.Plan.Setup.Level != 0 {
		o.count("the feature level is raised by a command", err)
	}
}

// onReplica returns a task that is about one replica of any group.
func (o *Operator) onReplica(do func(ctx context.Context, r *rand.Rand, group, node string)) func(context.Context, *rand.Rand) {
	return func(ctx context.Context, r *rand.Rand) {
		if s := o.anyGroup(ctx, r); len(s.GetReplicas()) > 0 {
			do(ctx, r, nameOf(s), plan.OneOf(r, s.GetReplicas()...).GetName())
		}
	}
}

func (o *Operator) transfer(ctx context.Context, r *rand.Rand, group, node string) {
	node = plan.OneOf(r, node, node, "")
	o.count("a leadership is transferred", o.run(ctx, r, commandf(func(ctx context.Context, cl *client.Client) error {
		return cl.Group(group).Transfer(ctx, node)
	}, "group transfer %s %s", group, node)))
}

func (o *Operator) placeLeader(ctx context.Context, r *rand.Rand, group, node string) {
	zone := ""
	if o.w.Plan.Setup.Zones > 0 && r.IntN(2) == 0 {
		node, zone = "", plan.OneOf(r, "zone1", "zone2")
	}
	o.count("a leader is placed", o.run(ctx, r, commandf(func(ctx context.Context, cl *client.Client) error {
		return cl.Group(group).PlaceLeader(ctx, node, zone)
	}, "group place-leader %s %s", group, node+zone)))
}

func (o *Operator) takeSnapshot(ctx context.Context, r *rand.Rand, group, node string) {
	c := o.w.Computer(node)
	if c == nil {
		return
	}
	o.count("a snapshot is ordered", o.run(ctx, r, commandf(func(ctx context.Context, _ *client.Client) error {
		cl := o.clientOf(c)
		defer cl.Close()
		_, err := cl.Group(group).TakeSnapshot(ctx)
		return err
	}, "group snapshot take %s --addr %s", group, node)))
}

func (o *Operator) shrinkReplica(ctx context.Context, r *rand.Rand, group, node string) {
	o.count("a replica is shrunk", o.run(ctx, r, commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.Group(group).Shrink(ctx, node)
		return err
	}, "group shrink %s %s", group, node)))
}

func (o *Operator) rebuildReplica(ctx context.Context, r *rand.Rand, group, node string) {
	o.count("a replica is rebuilt", o.finish(ctx, r, o.rebuild(group, node)))
}

func (o *Operator) rebuild(group, node string) command {
	return commandf(func(ctx context.Context, cl *client.Client) error {
		o.w.Rebuild(group)
		return cl.Group(group).Rebuild(ctx, node)
	}, "group rebuild %s %s", group, node)
}

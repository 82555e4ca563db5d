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
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
)

const (
	// RevertReturns is the check of Revert.
	RevertReturns = "a revert returns to the machine and the state"
	// RevertKind is the step that upgrades a group and reverts that, among the faults. Revert looks for it too.
	RevertKind = "revert an upgrade"
	// Reverted is counted.
	Reverted = "an upgrade is reverted"
)

// RevertKinds returns the step of that kind.
func RevertKinds(o *Operator) []world.Kind {
	return []world.Kind{task(RevertKind, 4, 2, 5*time.Second, 20*time.Second, func(ctx context.Context, r *rand.Rand) {
		if s := o.anyGroup(ctx, r); o.isOwn(s) {
			o.upgradeAndRevert(ctx, r, s)
		}
	})}
}

// upgradeAndRevert returns the answers of the commands that have succeeded.
func (o *Operator) upgradeAndRevert(ctx context.Context, r *rand.Rand, s *pb.GroupStatusResponse) (
	up *pb.UpgradeResponse, back *pb.RevertResponse,
) {
	group, to := nameOf(s), ledger.NewMachine
	if ledger.VersionOf(s.GetInfo().GetSpec().GetMachine()) == ledger.VersionOf(to) {
		to = ledger.OldMachine
	}
	if o.run(ctx, r, commandf(func(ctx context.Context, cl *client.Client) (err error) {
		up, err = cl.Group(group).UpgradeWith(ctx, to, eitherWay)
		return err
	}, "group upgrade %s to %s", group, to)) != nil || !world.Sleep(ctx, plan.Spread(r, 10*time.Millisecond, 2*time.Second)) {
		return up, nil
	}
	o.count(Reverted, o.run(ctx, r, commandf(func(ctx context.Context, cl *client.Client) (err error) {
		o.w.Ledger.Expect(ledger.Restore, group)
		back, err = cl.Group(group).RevertWith(ctx, to, client.RevertOptions{AcceptLoss: true})
		if err == nil {
			checkSaved(o.w, group, engine.UUID(back.GetBegins().GetHistory()), back.GetKept(), back.GetKeptNumber())
		}
		return err
	}, "group revert %s", group)))
	return up, back
}

// Revert takes the plan's step of that kind once more, in a cluster that has come back.
func (o *Operator) Revert() {
	i := o.stepOf(RevertKind)
	if i < 0 {
		return
	}
	r := o.w.Plan.Steps[i].Rand()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cl := o.client(r)
	defer cl.Close()
	all := slices.DeleteFunc(soundGroups(ctx, cl), func(s *pb.GroupStatusResponse) bool {
		return !o.isOwn(s) || !o.leadsAtLevel(s, level.Reverts)
	})
	if len(all) == 0 {
		return
	}
	s := plan.OneOf(r, all...)
	if write(ctx, cl, s.GetInfo(), outage) != nil { // no state is kept of a group without a command
		return
	}
	end := o.w.Steps.Begin()
	up, back := o.upgradeAndRevert(ctx, r, s)
	if err := write(context.Background(), cl, s.GetInfo(), outage); err != nil {
		o.w.Fail(RevertReturns, "%s takes no write after a revert: %v", nameOf(s), err)
	} else if back != nil && up.GetNumber() != 0 {
		o.checkRevert(cl, s, up, back)
	} else if back == nil && up.GetKept() != "" {
		o.w.Fail(RevertReturns, "%s was not reverted, although its state is kept in %s", nameOf(s), up.GetKept())
	}
	end()
	o.Mend()
}

// checkRevert gets the group's status from before the upgrade.
func (o *Operator) checkRevert(cl *client.Client, before *pb.GroupStatusResponse, up *pb.UpgradeResponse, back *pb.RevertResponse) {
	group, was := nameOf(before), leaderOf(before).GetMachine()
	if back.GetNumber() != up.GetNumber() || back.GetToMachine() != was.GetRuns() {
		o.w.Fail(RevertReturns, "%s left %s after command %d, and the revert says %v", group, was.GetRuns(), up.GetNumber(), back)
	}
	earlier, _ := engine.ParseUUID(leaderOf(before).GetHistory())
	begun := engine.UUID(back.GetBegins().GetHistory())
	o.checkRestore(group, moment{earlier, up.GetNumber()}, begun)
	ctx, cancel := context.WithTimeout(context.Background(), outage)
	defer cancel()
	now, _ := status(ctx, cl, group)
	for _, r := range now.GetReplicas() {
		if m := r.GetMachine(); r.GetHistory() == begun.String() && m.GetState() == "running" && m.GetVersion() != was.GetVersion() {
			o.w.Fail(RevertReturns, "%s on %s is reverted to version %s, not %s", group, r.GetName(), m.GetVersion(), was.GetVersion())
		}
	}
}

package operator

import (
	"bytes"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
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
	// TriedIsExecuted is the check of Overlap.
	TriedIsExecuted = "what was tried is what is executed"
	// OverlapKind is the step that restores and upgrades a group at once, among the faults. Overlap looks for it too.
	OverlapKind = "restore during an upgrade"

	overlapRestores = "of a restore and an upgrade, the restore wins"
	overlapUpgrades = "of a restore and an upgrade, the upgrade wins"
)

// OverlapKinds returns the step of that kind.
func OverlapKinds(o *Operator) []world.Kind {
	return []world.Kind{task(OverlapKind, 4, 2, 5*time.Second, 20*time.Second, func(ctx context.Context, r *rand.Rand) {
		if s := o.anyGroup(ctx, r); o.isOwn(s) {
			if v := o.newOverlap(ctx, r, s); v != nil {
				v.run(ctx, r.IntN(2) == 0)
			}
		}
	})}
}

// OverlapCounters returns the names of what these steps count.
func OverlapCounters() []string { return []string{overlapRestores, overlapUpgrades} }

// Overlap takes the plan's step of that kind once more, in a cluster that has come back. If the upgrade begins first, its
// version cannot load the backup, although it can load the group's state. Whichever command wins, the group must go on.
func (o *Operator) Overlap() {
	i := o.stepOf(OverlapKind)
	if i < 0 {
		return
	}
	step := o.w.Plan.Steps[i]
	r := step.Rand()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cl := o.client(r)
	defer cl.Close()
	all := slices.DeleteFunc(soundGroups(ctx, cl), func(s *pb.GroupStatusResponse) bool {
		return !o.isOwn(s) || !o.leadsAtLevel(s, level.TriedOn)
	})
	if len(all) == 0 {
		return
	}
	s := plan.OneOf(r, all...)
	v := o.newOverlap(ctx, r, s)
	if v == nil || write(ctx, cl, s.GetInfo(), outage) != nil { // the write takes the group past the state of the backup
		return
	}
	end := o.w.Steps.Begin()
	loading, upgradeFirst := ledger.Loading{Group: v.group, Machine: v.machine}, step.Seed%2 == 0 // tests choose the case with the seed
	if upgradeFirst {
		loading.Refuses = o.w.Ledger.At(v.saved.history, v.saved.number)
	}
	stop := o.w.Ledger.ChangeLoading(loading)
	v.run(ctx, upgradeFirst)
	if err := write(context.Background(), cl, s.GetInfo(), outage+4*v.takes); err != nil {
		o.w.Fail(TriedIsExecuted, "%s takes no write after a restore and an upgrade: %v", v.group, err)
	}
	v.checkTrials(stop())
	end()
	o.Mend()
}

func (o *Operator) leadsAtLevel(s *pb.GroupStatusResponse, l int) bool {
	on := o.w.Computer(leaderOf(s).GetName())
	if on == nil {
		return false
	}
	own, _ := on.Replica(nameOf(s))
	return own.Level >= l
}

// An overlap is a restore and an upgrade of one group.
type overlap struct {
	*Operator
	r              *rand.Rand
	group, machine string
	takes          time.Duration // each load

	file  bytes.Buffer
	saved moment
	// These are set by the commands that succeed.
	restored *moment
	notTried string
	upgraded *pb.UpgradeResponse
}

// newOverlap saves the group. It returns nil if that fails.
func (o *Operator) newOverlap(ctx context.Context, r *rand.Rand, s *pb.GroupStatusResponse) *overlap {
	v := &overlap{Operator: o, r: r, group: nameOf(s), machine: ledger.NewMachine}
	v.takes = plan.Spread(r, 100*time.Millisecond, 2*time.Second)
	if ledger.VersionOf(s.GetInfo().GetSpec().GetMachine()) == ledger.VersionOf(v.machine) {
		v.machine = ledger.OldMachine
	}
	if o.run(ctx, r, commandf(func(ctx context.Context, cl *client.Client) error {
		report, err := cl.Group(v.group).SaveSnapshot(ctx, &v.file)
		v.saved.history, _ = engine.ParseUUID(report.GetHistory())
		v.saved.number = report.GetNumber()
		return err
	}, "group snapshot save %s", v.group)) != nil {
		return nil
	}
	return v
}

// run begins the second command while the first is tried, or is executed. Each of them needs up to three loads.
func (v *overlap) run(ctx context.Context, upgradeFirst bool) {
	v.w.Say("fault", "the machines of %s need %v to load a state", v.group, v.takes)
	defer v.w.Ledger.ChangeLoading(ledger.Loading{Group: v.group, Takes: v.takes})()
	first, second := v.restore(), v.upgrade()
	if upgradeFirst {
		first, second = second, first
	}
	var running sync.WaitGroup
	own := rand.New(rand.NewPCG(v.r.Uint64(), 0))
	running.Go(func() { _ = v.Operator.run(ctx, own, first) })
	if world.Sleep(ctx, time.Duration(v.r.Int64N(int64(3*v.takes)))) {
		_ = v.Operator.run(ctx, v.r, second)
	}
	running.Wait()
	if v.restored != nil && v.upgraded == nil {
		v.w.Count(overlapRestores)
	} else if v.restored == nil && v.upgraded != nil {
		v.w.Count(overlapUpgrades)
	}
}

func (v *overlap) restore() command {
	return commandf(func(ctx context.Context, cl *client.Client) error {
		report, err := restoreInto(ctx, v.w, cl, v.group, v.group, &v.file)
		if history, none := engine.ParseUUID(report.GetHistory()); none == nil {
			v.restored, v.notTried = &moment{history, report.GetNumber()}, report.GetNotTried()
			v.checkRestore(v.group, v.saved, history)
		}
		return err
	}, "group snapshot restore %s (its backup at %d)", v.group, v.saved.number)
}

func (v *overlap) upgrade() command {
	return commandf(func(ctx context.Context, cl *client.Client) (err error) {
		v.upgraded, err = cl.Group(v.group).UpgradeWith(ctx, v.machine, eitherWay)
		return err
	}, "group upgrade %s to %s", v.group, v.machine)
}

// checkTrials gets the loads of the new version. If that has taken over after the restore, some
// node must have given it the restored history twice: in a trial, and at the switch.
func (v *overlap) checkTrials(loads []ledger.Load) {
	if v.restored == nil || v.upgraded.GetNumber() < v.restored.number {
		return
	}
	since := map[string]int{}
	for _, l := range loads {
		if l.Number < v.restored.number {
			continue
		}
		if since[l.Node]++; since[l.Node] == 2 {
			return
		}
	}
	v.w.Fail(TriedIsExecuted, "%s has changed to %s, which was tried only before the restore: %v", v.group, v.machine, loads)
}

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

// The check of a state that rots, its step, and its counter.
const (
	RotIsMended = "a replica whose state rots is rebuilt by itself"
	RotKind     = "a state rots"
	RotTried    = "a replica that has rotted is mended"
)

const mendedWithin = 3 * time.Minute

// RotKinds returns the step that Rot looks for. It does nothing among the faults.
func RotKinds() []world.Kind {
	return []world.Kind{task(RotKind, 4, 1, 0, 0, func(context.Context, *rand.Rand) {})}
}

func (o *Operator) stepOf(kinds ...string) int {
	return slices.IndexFunc(o.w.Plan.Steps, func(s plan.Step) bool { return slices.Contains(kinds, s.Kind) })
}

// ChooseChecks lets the machines take part in checks for the whole run, if it has that step. All replicas capture for a
// hash at once, which the promises about captures that suddenly are long, or fail, do not allow for.
func (o *Operator) ChooseChecks() {
	rots := o.stepOf(RotKind) >= 0
	o.w.Checks = ledger.Checks{File: rots, Hashes: rots && o.stepOf(CaptureKind, SpoilKind) < 0}
}

// Rot takes the plan's step of that kind, in a cluster that has come back. One replica's state or file changes
// without a sign, and the operator only watches.
func (o *Operator) Rot() {
	i := o.stepOf(RotKind)
	if i < 0 || !o.w.Checks.Hashes { // without hashes no majority vouches for a state, so no rebuild is automatic
		return
	}
	r := o.w.Plan.Steps[i].Rand()
	cl := o.client(r)
	defer cl.Close()
	all := slices.DeleteFunc(soundGroups(context.Background(), cl), func(s *pb.GroupStatusResponse) bool {
		return len(voters(s)) < 3 || leaderOf(s) == nil || !slices.Contains(o.w.Ledger.Groups(), nameOf(s))
	})
	if len(all) == 0 {
		return
	}
	s, rot := plan.OneOf(r, all...), ledger.RotInFile
	if r.IntN(3) > 0 {
		rot = ledger.RotInState
	}
	group, on := nameOf(s), o.w.Computer(plan.OneOf(r, s.GetReplicas()...).GetName())
	if on == nil {
		return
	}
	own, _ := on.Replica(group)
	rotten := o.w.Ledger.Serving(on.Name, group)
	if own.Level < level.StateChecks || rotten == nil {
		return
	}
	// A replica that has got another's state is no witness until the hashes have matched. Without it, no majority may decide.
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	_ = o.run(ctx, r, commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.Group(group).CheckStates(ctx)
		return err
	}, "group check %s", group))
	o.w.Say("fault", "the %s of %s rots on %s", rot, group, on.Name)
	o.w.ExpectRot(group, on.Name)
	end := o.w.Steps.Begin()
	rotten.LetRot(rot)
	for began := time.Now(); o.w.Ledger.Serving(on.Name, group) == rotten; time.Sleep(time.Second) {
		if time.Since(began) > mendedWithin {
			o.w.Fail(RotIsMended, "the %s of %s on %s has rotted %v ago", rot, group, on.Name, mendedWithin)
			break
		}
		_ = write(context.Background(), cl, s.GetInfo(), pause) // a group at rest is checked only once a day
	}
	end()
	o.Mend()
	o.w.Count(RotTried)
}

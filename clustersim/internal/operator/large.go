package operator

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

const (
	// LargeKind is the step that upgrades and restores a group whose state fits into each node only once. Large looks for it too.
	LargeKind = "a state fits only once"
	// The checks of Large.
	TrialsFit     = "a trial stays within its node's memory"
	LargeRestores = "what a group holds, it can restore"
	// SuspensionTried counts the restores of Large that were tried.
	SuspensionTried = "a suspended follower tries a backup"
)

// LargeKinds returns the step of that kind.
func LargeKinds(o *Operator) []world.Kind {
	return []world.Kind{task(LargeKind, 4, 2, 5*time.Second, 20*time.Second, func(ctx context.Context, r *rand.Rand) {
		if s := o.anyGroup(ctx, r); o.isOwn(s) {
			if v := o.newOverlap(ctx, r, s); v != nil {
				_, _ = v.runLarge(ctx, nil) // among the faults, either may fail
			}
		}
	})}
}

// Large takes the plan's step of that kind once more, in a cluster that has come back.
func (o *Operator) Large() {
	i := o.stepOf(LargeKind)
	if i < 0 {
		return
	}
	r := o.w.Plan.Steps[i].Rand()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	cl := o.client(r)
	defer cl.Close()
	all := slices.DeleteFunc(soundGroups(ctx, cl), func(s *pb.GroupStatusResponse) bool { return !o.isOwn(s) })
	if len(all) == 0 {
		return
	}
	s := plan.OneOf(r, all...)
	v := o.newOverlap(ctx, r, s)
	if v == nil {
		return
	}
	end := o.w.Steps.Begin()
	upgrade, restore := v.runLarge(ctx, func(node string) { o.w.Fail(TrialsFit, "%s has loaded a second state of %s", node, v.group) })
	switch {
	case upgrade == nil && v.upgraded.GetTrial() != nil: // without a trial, an earlier upgrade had already switched
		o.w.Fail(TrialsFit, "%s was upgraded, although no node has the memory for both versions", v.group)
	case errors.Is(restore, client.ErrNoRoom), errors.Is(restore, client.ErrInvalid):
		o.w.Fail(LargeRestores, "%s refuses its own backup: %v", v.group, restore)
	case restore == nil && v.notTried == "":
		o.w.Count(SuspensionTried)
	}
	if err := write(context.Background(), cl, s.GetInfo(), outage+4*v.takes); err != nil {
		o.w.Fail(LargeRestores, "%s takes no write after the restore: %v", v.group, err)
	}
	end()
	o.Mend()
}

// runLarge gives the two commands one after the other. For the function, see ledger.Loading.Twice.
func (v *overlap) runLarge(ctx context.Context, twice func(node string)) (upgrade, restore error) {
	v.w.Say("fault", "the state of %s fits into each node only once, and needs %v to load", v.group, v.takes)
	for _, c := range v.w.Computers { // a trial of an unknown size touches the reserve before it is ended
		c.WasShort.Store(true)
	}
	defer v.w.Ledger.ChangeLoading(ledger.Loading{Group: v.group, Takes: v.takes, IsLarge: true, Twice: twice})()
	return v.Operator.run(ctx, v.r, v.upgrade()), v.Operator.run(ctx, v.r, v.restore())
}

package operator

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/internal/testkit/signed"
)

const (
	deployed          = "a program is deployed"
	createdFromBuild  = "a group is created from another's build"
	forgeryRefused    = "a forged program is refused"
	removedKeyRefused = "a removed key is refused"
	staleRefused      = "a stale build is refused"

	// StaleBuildNeverRuns is the check of deployStale.
	StaleBuildNeverRuns = "a stale build never runs"
	// RemovedKeyStartsNothing is the check of removeKey.
	RemovedKeyStartsNothing = "a removed key starts no group"
)

// Stranger is a key that no node allows.
const Stranger = signed.Key("stranger")

func deploy(group string, bundle []byte, machine string) command {
	return commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.Group(group).PutProgram(ctx, bytes.NewReader(bundle))
		if err == nil {
			_, err = cl.Group(group).UpgradeWith(ctx, machine, eitherWay)
		}
		return err
	}, "deploy %s --group %s", machine, group)
}

// deployPrograms upgrades a group to new builds, at times to more than its history keeps. Some deploys are
// interrupted. Replicas that miss them must fetch the programs, or the cluster does not come back.
func (o *Operator) deployPrograms(ctx context.Context, r *rand.Rand) {
	s := o.anyGroup(ctx, r)
	if !o.isOwn(s) {
		return
	}
	for range plan.OneOf(r, 1, 1, 2, 8) {
		text := fmt.Sprint(world.Genuine, r.Uint64(), strings.Repeat(" ", plan.Spread(r, 1, 100_000)))
		bundle, machine := world.Deployer.Bundle(world.ProgramName, plan.OneOf(r, "1", "2"), text)
		one, interrupt := context.WithTimeout(ctx, plan.OneOf(r, time.Hour, time.Hour, plan.Spread(r, time.Millisecond, 200*time.Millisecond)))
		err := o.finish(one, r, deploy(nameOf(s), bundle, machine))
		interrupt()
		if o.count(deployed, err); err != nil {
			return
		}
	}
}

// deployStale deploys a version below all others, as 'diarchy deploy' does without --allow-downgrade.
func (o *Operator) deployStale(ctx context.Context, r *rand.Rand) {
	s := o.anyGroup(ctx, r)
	bundle, machine := world.Deployer.Bundle(world.ProgramName, "0", world.Genuine)
	if !o.isOwn(s) || s.GetInfo().GetSpec().GetMachine() == machine {
		return
	}
	var after *pb.GroupStatusResponse
	err := o.run(ctx, r, commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.Group(nameOf(s)).PutProgram(ctx, bytes.NewReader(bundle))
		if err == nil {
			err = write(ctx, cl, s.GetInfo(), pause) // an empty group takes any version
		}
		if err == nil {
			_, err = cl.Group(nameOf(s)).Upgrade(ctx, machine)
		}
		if err == nil {
			after, err = status(ctx, cl, nameOf(s))
		}
		return err
	}, "deploy %s --group %s", machine, nameOf(s)))
	if err == nil && after.GetInfo().GetId() == s.GetInfo().GetId() { // otherwise it was created again meanwhile
		o.w.Fail(StaleBuildNeverRuns, "%s runs %s", nameOf(s), machine)
	} else if client.CodeOf(err) == pb.CodeInvalid {
		o.w.Count(staleRefused)
	}
}

// signUp creates a group from a build that it has just deployed to another. The first attempt is often interrupted, and
// other tasks may upgrade or destroy the source meanwhile. The new group must work like any other.
func (o *Operator) signUp(ctx context.Context, r *rand.Rand) {
	s, name := o.anyGroup(ctx, r), plan.OneOf(r, "h1", "h2")
	if !o.isOwn(s) || nameOf(s) == name {
		return
	}
	bundle, machine := world.Deployer.Bundle(world.ProgramName, plan.OneOf(r, "1", "2"), fmt.Sprint(world.Genuine, r.Uint64()))
	if o.finish(ctx, r, deploy(nameOf(s), bundle, machine)) != nil {
		return
	}
	spec := &pb.GroupSpec{Name: name, Replicas: 3, InheritAccess: true}
	if nameOf(s) == inMemory { // crashes may lose such a group, and the operator renews only that one
		spec.Durability = "disk"
	}
	create := commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.CreateGroupFrom(ctx, nameOf(s), spec)
		return err
	}, "group create %s --from %s --replicas 3", name, nameOf(s))
	o.w.Ledger.Expect(ledger.Create, name)
	first, interrupt := context.WithTimeout(ctx, plan.Spread(r, time.Millisecond, 200*time.Millisecond))
	defer interrupt()
	_ = o.run(first, r, create)
	o.count(createdFromBuild, o.finish(ctx, r, create))
}

// forgeProgram has the administrator's token, but no key for the program's name.
func (o *Operator) forgeProgram(ctx context.Context, r *rand.Rand) {
	s := o.anyGroup(ctx, r)
	if !o.isOwn(s) {
		return
	}
	byStranger, first := Stranger.Bundle(world.ProgramName, "1", "by a stranger")
	otherName, second := world.Deployer.Bundle("other", "1", "for another name")
	genuine, third := world.Deployer.Bundle(world.ProgramName, "1", world.Genuine)
	changed := bytes.Replace(genuine, []byte(world.Genuine), []byte("changed"), 1)
	for _, c := range []command{
		deploy(nameOf(s), byStranger, first), deploy(nameOf(s), otherName, second), deploy(nameOf(s), changed, third), deploy(nameOf(s), genuine[:len(genuine)-1], third),
	} {
		if refused(o.run(ctx, r, c)) {
			o.w.Count(forgeryRefused)
		}
	}
}

// removeKey sends a program for a group that does not exist, takes its key away, and then tries to create the group.
func (o *Operator) removeKey(ctx context.Context, r *rand.Rand) {
	const group = "guest"
	if !o.w.GuestAllowed.CompareAndSwap(false, true) {
		return
	}
	bundle, machine := world.Guest.Bundle(world.ProgramName, "1", world.Genuine)
	err := o.run(ctx, r, commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.Group(group).PutProgram(ctx, bytes.NewReader(bundle))
		return err
	}, "deploy %s --group %s --dry-run", machine, group))
	if o.w.GuestAllowed.Store(false); err != nil {
		return
	}
	err = o.run(ctx, r, commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.CreateGroup(ctx, &pb.GroupSpec{Name: group, Machine: machine, Replicas: 1})
		return err
	}, "group create %s --machine %s --replicas 1", group, machine))
	if err == nil {
		o.w.Fail(RemovedKeyStartsNothing, "%s was created with %s", group, machine)
	} else if client.CodeOf(err) == pb.CodeDenied {
		o.w.Count(removedKeyRefused)
	}
}

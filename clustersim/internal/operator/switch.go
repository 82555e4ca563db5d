package operator

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/residue"
)

// The checks of switches. That each ends, in one era, is checked by Mend and by package bounds.
const (
	SwitchWorks = "a healthy group can switch"
	SwitchAsked = "a group runs on an engine that was asked for"
	PurgeErases = "a purge leaves nothing"
)

// PurgeKind is the step that purges a group.
const PurgeKind = "purge a group"

// The counters of switches.
const (
	switchBegun     = "a switch of engines is accepted"
	switchFinished  = "a switch is waited for"
	switchRefused   = "a switch is refused"
	switchCalledOff = "the operator calls a switch off"
	switchTooLate   = "a switch is too far to be called off"
	switchSeen      = "a run has a finished switch"
	purged          = "a group is purged"
	purgeIncomplete = "a purge is incomplete"
)

// switchEngine gives a group other settings, once or several times in a row.
func (o *Operator) switchEngine(ctx context.Context, r *rand.Rand) {
	group := plan.OneOf(r, o.w.Ledger.Groups()...)
	for range plan.OneOf(r, 1, 1, 2, 4) {
		for !o.switchOnce(ctx, r, group) {
			if !world.Sleep(ctx, plan.Spread(r, 100*time.Millisecond, 2*time.Second)) {
				return
			}
		}
	}
}

// switchOnce returns false if nothing has begun.
func (o *Operator) switchOnce(ctx context.Context, r *rand.Rand, group string) (begun bool) {
	began, cl := time.Now(), o.client(r)
	defer cl.Close()
	before, err := status(ctx, cl, group)
	if err != nil {
		return false
	}
	aiming, miss := context.WithCancel(ctx)
	var fault sync.WaitGroup
	defer miss()
	defer fault.Wait()
	if strike, own := o.w.InSwitch, plan.Rand(r.Uint64(), "fault"); strike != nil && r.IntN(4) != 0 {
		fault.Go(func() { strike(aiming, own, group) })
	}
	req := o.drawSwitch(r, before.GetInfo().GetSpec())
	err = o.run(ctx, r, o.switchCommand(group, req))
	switch {
	case err != nil && calledOff(err):
		if len(problems(before)) == 0 && !strings.Contains(err.Error(), "members have changed") && o.undisturbed(began) {
			o.w.Fail(SwitchWorks, "%s had no problem: %v", group, err)
		}
	case refused(err):
		if strings.Contains(err.Error(), "feature level") {
			o.raiseLevel(ctx, r)
		}
		o.w.Count(switchRefused)
		miss()
		return false
	case err != nil:
	case req.Wait:
		o.w.Count(switchBegun)
		o.w.Count(switchFinished)
	default:
		if o.w.Count(switchBegun); r.IntN(2) == 0 && world.Sleep(ctx, plan.Spread(r, time.Millisecond, time.Second)) {
			o.callOff(ctx, r, group)
		}
	}
	return true
}

// maySwitchInDisaster reports whether the run has switches at all, and the group can be recovered during one.
func (o *Operator) maySwitchInDisaster(group string) bool {
	return o.w.Counted(switchBegun) && o.mayRecoverSwitch(group)
}

// mayRecoverSwitch reports whether a group can switch, and every engine can be recovered.
func (o *Operator) mayRecoverSwitch(group string) bool {
	return group != service.SystemGroup &&
		!slices.ContainsFunc(o.w.Engines, func(e plan.Engine) bool { return o.w.Drivers[e.Name].Recover == nil })
}

// switchBeforeLoss begins a switch in the last second of a quorum.
func (o *Operator) switchBeforeLoss(ctx context.Context, r *rand.Rand, group string) {
	cl := o.client(r)
	defer cl.Close()
	s, err := status(ctx, cl, group)
	if err == nil && world.Sleep(ctx, plan.Between(r, 0, 900*time.Millisecond)) {
		_ = o.run(ctx, r, o.switchCommand(group, o.drawSwitch(r, s.GetInfo().GetSpec())))
	}
}

func calledOff(err error) bool { return strings.Contains(err.Error(), "was called off") }

// drawSwitch draws an engine and all its options. Only the group that may be lost gets the durability "memory".
func (o *Operator) drawSwitch(r *rand.Rand, now *pb.GroupSpec) client.SwitchOptions {
	e := plan.OneOf(r, o.w.Engines...)
	if e.Name == now.GetEngine() {
		e = plan.OneOf(r, o.w.Engines...)
	}
	req := client.SwitchOptions{Engine: e.Name, Durability: "disk", Options: map[string]string{}, Wait: r.IntN(3) != 0}
	if now.GetName() == inMemory && e.Name == "vsr" {
		req.Durability = plan.OneOf(r, "disk", "memory")
	}
	for name := range now.GetOptions() {
		req.Options[name] = ""
	}
	if e.Options != nil {
		maps.Copy(req.Options, e.Options(r))
	}
	return req
}

// switchCommand notes the engine as asked for, unless the cluster says that nothing has happened.
func (o *Operator) switchCommand(group string, req client.SwitchOptions) command {
	return commandf(func(ctx context.Context, cl *client.Client) error {
		note := func(n int) {
			o.mu.Lock()
			defer o.mu.Unlock()
			o.asked[[2]string{group, req.Engine}] += n
		}
		note(1)
		_, err := cl.Group(group).SwitchEngine(ctx, req)
		if refused(err) && client.HappenedOf(err) == client.No && !calledOff(err) {
			note(-1)
		}
		return err
	}, "group engine %s %s --durability %s %v --wait=%t", group, req.Engine, req.Durability, req.Options, req.Wait)
}

func (o *Operator) callOff(ctx context.Context, r *rand.Rand, group string) {
	err := o.run(ctx, r, commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.Group(group).SwitchEngine(ctx, client.SwitchOptions{Cancel: true})
		return err
	}, "group engine %s --cancel", group))
	if o.count(switchCalledOff, err); client.CodeOf(err) == pb.CodeConflict {
		o.w.Count(switchTooLate)
	}
}

// hasSwitched checks that a group has no switch under way, and has made none that was refused.
func (m *mending) hasSwitched(s *pb.GroupStatusResponse) error {
	g := s.GetInfo()
	if g.GetSwitch() != nil {
		return fmt.Errorf("%s is switching its engine: %v", nameOf(s), g.GetSwitch())
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if g.GetEra() == 0 {
		return nil
	}
	if !m.w.Counted(switchSeen) {
		m.w.Count(switchSeen)
	}
	changesByEras := m.w.Drivers[g.GetSpec().GetEngine()].Features.HasFixedMembers()
	if !changesByEras && m.asked[[2]string{nameOf(s), g.GetSpec().GetEngine()}] == 0 && m.asked[[2]string{nameOf(s), PurgeKind}] == 0 {
		m.w.Fail(SwitchAsked, "%s runs on %s in era %d, and no such switch was accepted", nameOf(s), g.GetSpec().GetEngine(), g.GetEra())
	}
	return nil
}

// Secret is in a command before a group's n-th purge, counted from 1.
func Secret(group string, n int) string { return fmt.Sprintf("secret %d of %s.", n, group) }

// purgeGroup leaves a secret in a group's log, and purges until that succeeds. Then no power cut of a member may bring the secret back.
func purgeGroup(ctx context.Context, o *Operator, r *rand.Rand) {
	group := plan.OneOf(r, o.w.Ledger.Groups()...)
	o.mu.Lock()
	o.asked[[2]string{group, PurgeKind}]++
	secret := Secret(group, o.asked[[2]string{group, PurgeKind}])
	o.mu.Unlock()
	if group == service.SystemGroup || o.run(ctx, r, commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.Group(group).ProposeWithoutSession(ctx, kv.Delete(secret))
		return err
	}, "kv delete %q --group %s", secret, group)) != nil {
		return
	}
	var report *pb.PurgeResponse
	purge := commandf(func(ctx context.Context, cl *client.Client) (err error) {
		report, err = cl.Group(group).Purge(ctx, group)
		return err
	}, "group purge %s --confirm %[1]s", group)
	for err := o.run(ctx, r, purge); err != nil; err = o.run(ctx, r, purge) {
		if client.HappenedOf(err) == client.Maybe {
			o.w.Count(purgeIncomplete)
		} else if strings.Contains(err.Error(), "feature level") {
			o.raiseLevel(ctx, r)
		}
		if !world.Sleep(ctx, plan.Spread(r, 100*time.Millisecond, 2*time.Second)) {
			return
		}
	}
	o.w.Count(purged)
	for _, name := range report.GetNodes() {
		if c := o.w.Computer(name); c != nil && c.Disk.Intact() {
			left, _ := residue.Find(c.Disk.FS().Crash(r), world.DataDir, secret) // another step may have made a file unreadable
			// A point-in-time restore brings its own copy of the log.
			if left = slices.DeleteFunc(left, func(path string) bool { return strings.Contains(path, "/trial") }); len(left) > 0 {
				o.w.Fail(PurgeErases, "after the purge of %s, %s has %q in %v", group, name, secret, left)
			}
		}
	}
}

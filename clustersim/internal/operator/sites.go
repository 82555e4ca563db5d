package operator

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/faults"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

const (
	// SiteKind is the disaster that follows docs/operating/failover.md, and StandbyTakesOver its check.
	SiteKind         = "lost site"
	StandbyTakesOver = "a standby takes over once, with what it had"

	sitesSwitched = "the sites are switched"
	takenOver     = "a standby takes over"
	oldSiteServes = "the old site acknowledges a write before its link is back"
)

// SiteKinds returns the loss of a site.
func SiteKinds(o *Operator) []world.Kind {
	return []world.Kind{task(SiteKind, 8, 1, 0, 0, o.afterwards(o.loseSite))}
}

// SiteCounters returns the names of what this file counts.
func SiteCounters() []string {
	return []string{sitesSwitched, takenOver, oldSiteServes, oldSiteRefuses}
}

// A cohort is one side of the cluster: some zones, with their computers.
type cohort struct {
	zones     []string
	computers []*world.Computer
}

func (o *Operator) sideOf(zones []string) cohort {
	return cohort{zones, slices.DeleteFunc(o.nodes(), func(c *world.Computer) bool { return !slices.Contains(zones, c.Zone()) })}
}

func (s cohort) hosts() (hosts []string) {
	for _, c := range s.computers {
		hosts = append(hosts, c.Host)
	}
	return hosts
}

// stormLasts limits when a fault of a storm begins, and also how long it lasts.
const stormLasts = 8 * time.Second

// storm lets up to three faults strike, while the operator goes on. The result waits until they have ended.
func (o *Operator) storm(r *rand.Rand) (wait func()) {
	var striking sync.WaitGroup
	for range r.IntN(4) {
		k := plan.OneOf(r, faults.Passing()...)
		step := plan.Step{At: plan.Between(r, 0, stormLasts), For: min(plan.Spread(r, k.Shortest, k.Longest), stormLasts), Seed: r.Uint64()}
		striking.Go(func() {
			time.Sleep(step.At)
			defer o.w.Steps.Begin()()
			ctx, cancel := context.WithTimeout(context.Background(), step.For)
			defer cancel()
			k.Do(ctx, o.w, step.Rand())
		})
	}
	return striking.Wait
}

// setStandbyAmongFaults has two operators give the command at once. It reports whether it has succeeded.
func (o *Operator) setStandbyAmongFaults(ctx context.Context, r *rand.Rand, zones []string) bool {
	calm := o.storm(r)
	var operators sync.WaitGroup
	for range 2 {
		own := plan.Rand(r.Uint64(), "operator")
		operators.Go(func() {
			attempt, cancel := context.WithTimeout(ctx, plan.Spread(own, 10*time.Millisecond, stormLasts))
			defer cancel()
			_ = o.run(attempt, own, setStandby(zones))
		})
	}
	operators.Wait()
	calm()
	for range 10 { // gossip may still miss a node, and then the command is refused
		attempt, cancel := context.WithTimeout(ctx, commandTime)
		err := o.run(attempt, r, setStandby(zones))
		if cancel(); err == nil || !world.Sleep(ctx, 2*time.Second) {
			return err == nil
		}
	}
	return false
}

func setStandby(zones []string) command {
	return commandf(func(ctx context.Context, cl *client.Client) error { return cl.SetStandby(ctx, zones, false) }, "standby set %v", zones)
}

// loseSite makes one zone the standby, perhaps switches, loses the active side, and lets it return. Each of these has faults
// of its own. Afterwards all zones are ordinary again.
func (o *Operator) loseSite(ctx context.Context, r *rand.Rand) {
	cl := o.client(r)
	all, err := statuses(ctx, cl)
	_ = cl.Close()
	zones := o.zones()
	cannotRecover := func(s *pb.GroupStatusResponse) bool {
		spec := s.GetInfo().GetSpec()
		return leaderOf(s) == nil || spec.GetDurability() == "memory" || o.w.Drivers[spec.GetEngine()].Recover == nil
	}
	if err != nil || len(zones) < 2 || slices.ContainsFunc(all, cannotRecover) || !o.w.Spend(world.FewerVoters) {
		return
	}
	r.Shuffle(len(zones), func(i, j int) { zones[i], zones[j] = zones[j], zones[i] })
	standby, active := o.sideOf(zones[:1]), o.sideOf(zones[1:])
	for _, s := range all { // as the refusal would advise
		for _, v := range voters(s)[min(len(voters(s)), len(active.computers), 3):] {
			_ = o.finish(ctx, r, o.change(nameOf(s), pb.ChangeOp_CHANGE_OP_DEMOTE, v.GetName()))
		}
		untie := func(ctx context.Context, cl *client.Client) error { return cl.Group(nameOf(s)).SetTied(ctx, false) }
		_ = o.finish(ctx, r, commandf(untie, "group untie %s", nameOf(s)))
	}
	if o.setStandbyAmongFaults(ctx, r, standby.zones) && o.awaitStandby(ctx, r, standby) {
		if r.IntN(2) == 0 && o.setStandbyAmongFaults(ctx, r, active.zones) {
			if standby, active = active, standby; o.awaitStandby(ctx, r, standby) {
				o.w.Count(sitesSwitched)
			}
		}
		if o.awaitStandby(ctx, r, standby) {
			o.takeOver(r, all, standby, active)
		}
	}
	_ = o.finish(context.Background(), r, setStandby(nil))
}

// awaitStandby waits until the standby has all its learners and no votes. It may never: a node may lack a group's machine.
func (o *Operator) awaitStandby(ctx context.Context, r *rand.Rand, standby cohort) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	_ = o.run(ctx, r, o.rebalance()) // which does not wait for nodes that have just returned
	for world.Sleep(ctx, time.Second) {
		if _, node := standby.computers[0].Running(); node != nil {
			h, err := node.ClusterHealth(ctx)
			if err == nil && h.Well && h.Standby != nil && slices.Equal(h.Standby.Zones, slices.Sorted(slices.Values(standby.zones))) {
				return true
			}
		}
	}
	return false
}

// takeOver has two operators give the command at once, among faults. The active side has lost its link,
// and mostly its power too.
func (o *Operator) takeOver(r *rand.Rand, all []*pb.GroupStatusResponse, standby, active cohort) {
	ctx, cancel := context.WithTimeout(context.Background(), comeBackWithin)
	defer cancel()
	cl, written := o.clientOf(active.computers...), map[string]*ledger.Entry{}
	for _, s := range all {
		if name := nameOf(s); name != service.SystemGroup {
			o.w.Ledger.Expect(ledger.Recover, name)
			if receipt, err := cl.Group(name).ProposeWithoutSession(ctx, kv.Delete("operator/site")); err == nil {
				written[name] = o.w.Ledger.At(receipt.Token.History, receipt.Token.Number)
			}
		}
	}
	_ = cl.Close()
	time.Sleep(2 * time.Second) // a sound standby lags by less
	defer o.useBothSites(r, slices.Sorted(maps.Keys(written)))()
	calm := o.storm(r)
	o.w.Say("fault", "%v is cut off", active.zones)
	heal := o.w.Net.Inject(memnet.Fault{From: active.hosts(), To: standby.hosts(), Cut: true})
	if r.IntN(3) != 0 {
		o.w.Say("fault", "%v is lost", active.zones)
		for _, c := range active.computers {
			c.Disable()
			c.PowerCut()
		}
	}
	var operators sync.WaitGroup
	for range 2 {
		at, after := plan.OneOf(r, standby.computers...), plan.Spread(r, time.Millisecond, time.Second)
		operators.Go(func() { time.Sleep(after); o.repeatTakeOver(ctx, at) })
	}
	if r.IntN(2) == 0 {
		time.Sleep(plan.Between(r, 0, 6*time.Second))
		victim := plan.OneOf(r, standby.computers...)
		o.w.Say("fault", "%s loses its power", victim.Name)
		victim.PowerCut()
	}
	operators.Wait()
	calm()
	o.returnSite(ctx, r, active, o.checkTakeOver(ctx, standby, written), heal)
}

// returnSite brings the old side back, with its link or before it, and makes it the standby.
func (o *Operator) returnSite(ctx context.Context, r *rand.Rand, old cohort, recovered []string, heal func()) {
	writeThere := func(write func(context.Context, *world.Computer, string)) {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		var writing sync.WaitGroup
		for _, c := range old.computers {
			for _, name := range recovered {
				writing.Go(func() { write(ctx, c, name) })
			}
		}
		writing.Wait()
	}
	early := old.computers[0].Enabled() || r.IntN(2) == 0
	if !early {
		heal()
	}
	o.w.Say("fault", "%v runs; it has its link: %t", old.zones, !early)
	for _, c := range old.computers {
		c.Enable()
	}
	if early {
		world.Sleep(ctx, plan.Between(r, 0, 15*time.Second))
		writeThere(o.writeInVain)
		o.w.Say("fault", "%v has its link again", old.zones)
		heal()
	} else {
		writeThere(o.writeThrough) // nodes that have just started first ask the others
	}
	if !o.setStandbyAmongFaults(ctx, r, old.zones) {
		o.w.Fail("it comes back", "%v does not become the standby", old.zones)
	} else if o.awaitStandby(ctx, r, old) {
		writeThere(o.writeThrough)
	}
}

// writeInVain writes to the old side, which cannot know of the take-over.
func (o *Operator) writeInVain(ctx context.Context, c *world.Computer, group string) {
	cl := o.clientOf(c)
	defer cl.Close()
	receipt, err := cl.Group(group).ProposeWithoutSession(ctx, kv.Delete("operator/in vain/"+c.Name))
	if err == nil && o.w.Ledger.Identity(receipt.Token.History).Incarnation == 0 {
		o.w.Count(oldSiteServes)
	}
}

func (o *Operator) repeatTakeOver(ctx context.Context, at *world.Computer) {
	cl := o.clientOf(at)
	defer cl.Close()
	for {
		attempt, cancel := context.WithTimeout(ctx, commandTime)
		answer, err := cl.TakeOver(attempt, true)
		cancel()
		if o.w.Say("operator", "diarchy standby take-over, on %s: %v, error %v", at.Name, answer, err); err == nil {
			return
		}
		if !world.Sleep(ctx, time.Second) {
			o.w.Fail(StandbyTakesOver, "on %s: %v", at.Name, err)
			return
		}
	}
}

// checkTakeOver returns the groups that were recovered. One whose learners were all without power has been left out.
func (o *Operator) checkTakeOver(ctx context.Context, standby cohort, written map[string]*ledger.Entry) (recovered []string) {
	cl := o.clientOf(standby.computers...)
	defer cl.Close()
	for _, name := range o.w.Ledger.Groups() {
		e := written[name]
		s, err := status(ctx, cl, name)
		if e == nil || err != nil || s.GetInfo().GetIncarnation() == 0 {
			continue
		}
		var now ledger.ID
		rec := &recovery{w: o.w, group: name}
		for err = rec.read(ctx, cl, &now); err != nil && world.Sleep(ctx, 500*time.Millisecond); {
			err = rec.read(ctx, cl, &now)
		}
		switch incarnation := s.GetInfo().GetIncarnation(); {
		case err != nil:
			o.w.Fail(StandbyTakesOver, "%s does not serve: %v", name, err)
		case !o.w.Ledger.Has(now, e):
			o.w.Fail(StandbyTakesOver, "%s lacks %s, which was acknowledged two seconds before the loss", name, e)
		case incarnation>>16 != 1:
			o.w.Fail(StandbyTakesOver, "%s was recovered %d times", name, incarnation>>16)
		}
		o.w.Count(takenOver)
		recovered = append(recovered, name)
	}
	return recovered
}

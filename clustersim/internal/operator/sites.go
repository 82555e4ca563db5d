package operator

import (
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
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
)

const (
	// SiteKind is the disaster that follows docs/sites.md, and StandbyTakesOver its check.
	SiteKind         = "lost site"
	StandbyTakesOver = "a standby takes over once, with what it had"

	sitesSwitched = "the sites are switched"
	takenOver     = "a standby takes over"
)

// SiteKinds returns the loss of a site.
func SiteKinds(o *Operator) []world.Kind {
	return []world.Kind{task(SiteKind, 8, 1, 0, 0, o.afterwards(o.loseSite))}
}

// SiteCounters returns the names of what this file counts.
func SiteCounters() []string { return []string{sitesSwitched, takenOver} }

// A cohort is one side of the cluster: some zones, with their computers.
type cohort struct {
	zones     []string
	computers []*world.Computer
}

func (o *Operator) sideOf(zones []string) cohort {
	return cohort{zones, slices.DeleteFunc(o.nodes(), func(c *world.Computer) bool { return !slices.Contains(zones, c.Zone()) })}
}

func setStandby(zones []string) command {
	return commandf(func(ctx context.Context, cl *client.Client) error { return cl.SetStandby(ctx, zones, false) }, "standby set %v", zones)
}

// loseSite makes one zone the standby, perhaps switches, and loses the active side. Afterwards all zones are ordinary again.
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
	if o.finish(ctx, r, setStandby(standby.zones)) == nil && o.awaitStandby(ctx, r, standby) {
		if r.IntN(2) == 0 && o.finish(ctx, r, setStandby(active.zones)) == nil {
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

// takeOver has two operators give the command at once, while a node of the standby may lose its power.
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
	o.w.Say("fault", "%v is lost", active.zones)
	for _, c := range active.computers {
		c.Disable()
		c.PowerCut()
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
	recoveries := o.checkTakeOver(ctx, standby, written)

	var writing sync.WaitGroup
	returned, stop := context.WithTimeout(ctx, 5*time.Second)
	defer stop()
	o.w.Say("fault", "%v returns", active.zones)
	for _, c := range active.computers {
		c.Enable()
		for _, name := range recoveries {
			writing.Go(func() { o.writeThrough(returned, c, name) })
		}
	}
	writing.Wait()
	for o.run(ctx, r, setStandby(active.zones)) != nil && world.Sleep(ctx, time.Second) {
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

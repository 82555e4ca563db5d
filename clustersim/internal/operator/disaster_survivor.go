package operator

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/service"
)

// StartKeepsWorth is the check that it does no harm to start a survivor before it is recovered.
const StartKeepsWorth = "a survivor that was started can still be recovered"

// The counters of what happens to survivors.
const (
	switchMissed    = "a survivor misses the end of a switch"
	survivorStarted = "a survivor is started before it is recovered"
)

// missSwitch kills a survivor when a switch has been decided, and lets the others finish that.
func (o *Operator) missSwitch(ctx context.Context, r *rand.Rand, rec *recovery) {
	cl := o.client(r)
	defer cl.Close()
	s, err := status(ctx, cl, rec.group)
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, commandTime)
	var switching sync.WaitGroup
	defer switching.Wait()
	c, req := plan.OneOf(r, rec.survivors...), o.drawSwitch(r, s.GetInfo().GetSpec())
	req.Wait, rec.switching = true, true
	rec.watch()
	switching.Go(func() {
		defer cancel()
		_ = o.run(ctx, r, o.switchCommand(rec.group, req))
	})
	for !knowsDecision(ctx, c, rec.group) {
		if !world.Sleep(ctx, time.Millisecond) {
			return
		}
	}
	o.w.Say("fault", "%s is killed, and stays down", c.Name)
	o.w.Count(switchMissed)
	c.Disable()
	c.Kill()
}

func knowsDecision(ctx context.Context, c *world.Computer, group string) bool {
	return slices.ContainsFunc(knownGroups(ctx, c), func(g service.GroupInfo) bool { return g.Name == group && g.Decided() })
}

// startSurvivors lets the survivors run for a while, as an operator does who does not know yet that the
// others are lost. Each that could have gone on alone before must be able to afterwards.
func (o *Operator) startSurvivors(ctx context.Context, r *rand.Rand, recoveries []*recovery, survivors []*world.Computer) {
	var worthy []*recovery
	for _, rec := range recoveries {
		for _, c := range rec.survivors {
			alone := &recovery{w: o.w, group: rec.group, id: rec.id, survivors: []*world.Computer{c}, said: map[*world.Computer]holding{}}
			if _, err := alone.command(ctx, c, true); err == nil {
				worthy = append(worthy, alone)
			}
			c.Kill() // takes the disk from the command
		}
	}
	o.w.Say("operator", "starts the survivors")
	o.w.Count(survivorStarted)
	for _, c := range survivors {
		c.Enable()
	}
	time.Sleep(plan.Between(r, time.Second, 8*time.Second))
	o.stopSurvivors(r, survivors)
	for _, alone := range worthy {
		if _, err := alone.command(ctx, alone.survivors[0], true); err != nil {
			o.w.Fail(StartKeepsWorth, "%s on %s: %v", alone.group, alone.survivors[0].Name, err)
		}
	}
}

func (o *Operator) stopSurvivors(r *rand.Rand, survivors []*world.Computer) {
	for _, c := range survivors {
		o.w.Say("operator", "stops %s", c.Name)
		c.Disable()
		plan.OneOf(r, c.Stop, c.Kill, c.PowerCut)()
	}
}

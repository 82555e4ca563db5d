package faults

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

// A switch of engines is over so soon that other faults seldom meet it. This kind aims one at each.
func switches() []world.Kind {
	arm := func(_ context.Context, w *world.World, _ *rand.Rand) {
		w.InSwitch = func(ctx context.Context, r *rand.Rand, group string) { strikeSwitch(ctx, w, r, group) }
	}
	return []world.Kind{{Kind: plan.Kind{Name: "faults aimed at switches", OneIn: 2, Most: 1, Early: true}, Do: arm}}
}

// A stage of a switch is reached by each replica at its own time.
type stage struct {
	name    string
	reached func(was, is service.EraStatus) bool
}

const struckWhen = "a fault when a replica " // and the name of a stage

var stages = []stage{
	{"is asked to switch", func(_, _ service.EraStatus) bool { return true }},
	{"has started the next era", func(was, is service.EraStatus) bool { return is.Next != was.Next && is.Next != 0 }},
	{"has seen the seal", func(was, is service.EraStatus) bool { return is.Number > was.Number }},
	{"has its first snapshot in an era", func(was, is service.EraStatus) bool { return is.Number > was.Number && is.Anchored }},
}

func switchCounters() (names []string) {
	for _, s := range stages {
		names = append(names, struckWhen+s.name)
	}
	return names
}

func strikeSwitch(ctx context.Context, w *world.World, r *rand.Rand, group string) {
	at := plan.OneOf(r, stages[0], stages[1], stages[1], stages[1], stages[2], stages[2], stages[3])
	if !awaitStage(ctx, w, group, at) || !world.Sleep(ctx, plan.Spread(r, 100*time.Microsecond, 300*time.Millisecond)) {
		return
	}
	w.Count(struckWhen + at.name)
	defer w.Steps.Begin()()
	ctx, cancel := context.WithTimeout(ctx, plan.Spread(r, 50*time.Millisecond, 15*time.Second))
	defer cancel()
	c := preferring(w, r, func(c *world.Computer) bool { _, has := c.Replica(group); return has })
	if r.IntN(2) == 0 {
		c = leaderOf(w, r, group)
	}
	switch r.IntN(7) {
	case 0, 1:
		crashFor(ctx, w, r, c)
	case 2:
		crashSeveral(ctx, w, r)
	case 3:
		if release := crashAt(ctx, w, r, c, plan.OneOf(r, targets...), plan.Spread(r, 1, 8)); release != nil {
			<-ctx.Done()
			release()
		}
	case 4:
		w.Say("fault", "the disk of %s hangs", c.Name)
		defer w.Say("fault", "the disk of %s works again", c.Name)
		defer c.Disk.Hang()()
		<-ctx.Done()
	default:
		where := func(w *world.World, _ *rand.Rand) (memnet.Fault, string) { return apart(w, []*world.Computer{c}) }
		link("cut in a switch", 0, 0, 0, 0, where, plan.OneOf[harm](r, cut, cut, cutOneWay)).Do(ctx, w, r)
	}
}

// AwaitSwitch waits for a random stage of the group's next switch. It returns false if ctx ends first.
func AwaitSwitch(ctx context.Context, w *world.World, r *rand.Rand, group string) bool {
	return awaitStage(ctx, w, group, plan.OneOf(r, stages[1:]...))
}

// awaitStage reports whether one of the group's replicas has reached a stage before ctx has ended.
func awaitStage(ctx context.Context, w *world.World, group string, at stage) bool {
	first := map[*world.Computer]service.EraStatus{}
	reached := func(c *world.Computer) bool {
		s, runs := c.Replica(group)
		if _, known := first[c]; runs && !known {
			first[c] = s.Era
		}
		return runs && at.reached(first[c], s.Era)
	}
	for !slices.ContainsFunc(w.Computers, reached) {
		if !world.Sleep(ctx, 5*time.Millisecond) {
			return false
		}
	}
	return true
}

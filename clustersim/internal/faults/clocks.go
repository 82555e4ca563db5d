package faults

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

// When such a fault ends, the time service sets the clock right, which is one more jump.
func clocks() []world.Kind {
	return []world.Kind{
		{Kind: plan.Kind{Name: "clock jumps", OneIn: 6, Most: 3, Shortest: 100 * time.Millisecond, Longest: plan.Length}, Do: jumpClock},
		{Kind: plan.Kind{Name: "clock drifts", OneIn: 12, Most: 3, Shortest: 5 * time.Second, Longest: plan.Length}, Do: driftClock},
	}
}

const (
	jumpedForwards  = "a clock jumps forwards"
	jumpedBackwards = "a clock jumps backwards"
)

func clockCounters() []string { return []string{jumpedForwards, jumpedBackwards} }

func jumpClock(ctx context.Context, w *world.World, r *rand.Rand) {
	c := anyLeader(w, r)
	by := plan.Spread(r, 5*time.Millisecond, 72*time.Hour).Round(time.Millisecond) * plan.OneOf[time.Duration](r, -1, 1)
	w.Say("fault", "the clock of %s jumps by %v", c.Name, by)
	if by > 0 {
		w.Count(jumpedForwards)
	} else {
		w.Count(jumpedBackwards)
	}
	defer c.Clock.Disturb(by, 0)()
	<-ctx.Done()
	w.Say("fault", "the clock of %s jumps back by %v", c.Name, by)
}

func driftClock(ctx context.Context, w *world.World, r *rand.Rand) {
	c := anyLeader(w, r)
	permille := plan.Spread(r, 1, 300) * plan.OneOf(r, -1, 1)
	w.Say("fault", "the clock of %s gains %d ms a second", c.Name, permille)
	defer c.Clock.Disturb(0, float64(permille)/1000)()
	<-ctx.Done()
	w.Say("fault", "the clock of %s loses what it has gained", c.Name)
}

package faults

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
)

// When such a fault ends, the time service sets the clock right, which is one more jump.
func clocks() []world.Kind {
	return []world.Kind{
		{Kind: plan.Kind{Name: "clock jumps", OneIn: 6, Most: 3, Shortest: 100 * time.Millisecond, Longest: plan.Length}, Do: jumpClock},
		{Kind: plan.Kind{Name: "clock drifts", OneIn: 12, Most: 3, Shortest: 5 * time.Second, Longest: plan.Length}, Do: driftClock},
		{Kind: plan.Kind{Name: "clock is a year ahead", OneIn: 8, Most: 1, Shortest: 3 * time.Second, Longest: plan.Length}, Do: yearAhead},
	}
}

const (
	jumpedForwards  = "a clock jumps forwards"
	jumpedBackwards = "a clock jumps backwards"
	ledYearAhead    = "a node leads with a clock that is a year ahead"
)

func clockCounters() []string { return []string{jumpedForwards, jumpedBackwards, ledYearAhead} }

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

// yearAhead checks that one wrong clock sets no group's time. All other faults of clocks together stay
// far below a year.
func yearAhead(ctx context.Context, w *world.World, r *rand.Rand) {
	const year = 365 * 24 * time.Hour
	c := anyLeader(w, r)
	w.Say("fault", "the clock of %s is a year ahead", c.Name)
	defer w.Say("fault", "the clock of %s jumps back by a year", c.Name)
	defer c.Clock.Disturb(year, 0)()
	for led := false; world.Sleep(ctx, 50*time.Millisecond); {
		for _, group := range w.Ledger.Groups() {
			s, _ := c.Replica(group)
			if !led && s.Role == engine.RoleLeader.String() {
				led = true
				w.Count(ledYearAhead)
			}
			if time.Until(s.Time) < year/2 {
				continue
			}
			if votersKnownTo(c, group) > 1 { // an only voter may have had no other clock to ask
				w.Fail("one clock sets no group's time", "%s has the time %v", group, s.Time)
			}
			return
		}
	}
}

func votersKnownTo(c *world.Computer, group string) int {
	_, node := c.Running()
	if node == nil {
		return 0
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond)
	defer cancel()
	s, _ := node.GroupStatus(ctx, group) // its own replica answers at once
	return s.Membership.Voters()
}

package faults

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

func crashes() []world.Kind {
	return []world.Kind{
		{Kind: plan.Kind{Name: "power cut", OneIn: 2, Most: 4, Shortest: 50 * time.Millisecond, Longest: 15 * time.Second}, Do: cutPower},
	}
}

func cutPower(ctx context.Context, w *world.World, r *rand.Rand) {
	c := plan.OneOf(r, w.Computers...)
	defer c.Hold()()
	w.Say("fault", "%s loses its power", c.Name)
	c.PowerCut()
	<-ctx.Done()
	w.Say("fault", "%s has power again", c.Name)
}

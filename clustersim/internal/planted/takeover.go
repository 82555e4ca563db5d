package planted

import (
	"context"
	"math/rand/v2"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/internal/testkit/heirloom"
)

// The faults of Takeovers.
const (
	HeirCommitsEarly = "a new version commits before the log says so"
	HeirSkipsBatches = "a new version misses the batches after its survey"
)

// Takeovers returns faults that the checks of a takeover must notice. They begin at plan.BeforeStart.
func Takeovers() []world.Kind {
	kind := func(name string, spoil func(*heirloom.Config)) world.Kind {
		return world.Kind{Kind: plan.Kind{Name: name}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) { w.SpoilHeirloom = spoil }}
	}
	return []world.Kind{
		kind(HeirCommitsEarly, func(c *heirloom.Config) { c.CommitsEarly = true }),
		kind(HeirSkipsBatches, func(c *heirloom.Config) { c.SkipsBatches = true }),
	}
}

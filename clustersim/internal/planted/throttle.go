package planted

import (
	"context"
	"math/rand/v2"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
)

// FixedElections is the fault of Throttle.
const FixedElections = "raft's election timeout is fixed"

// Throttle returns a fault that the check of throttled disks must notice. It begins at plan.BeforeStart.
func Throttle() []world.Kind {
	return []world.Kind{{Kind: plan.Kind{Name: FixedElections}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
		changeConfig(w, "raft", func(c *engine.Config) { c.Options = map[string]string{"stock": "true"} })
	}}}
}

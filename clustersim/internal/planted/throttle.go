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
		driver := w.Drivers["raft"]
		sound := driver.New
		driver.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
			c.Options = map[string]string{"stock": "true"}
			return sound(ctx, c)
		}
		w.Drivers["raft"] = driver
	}}}
}

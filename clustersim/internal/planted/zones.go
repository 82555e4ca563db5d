package planted

import (
	"context"
	"math/rand/v2"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

// FalseZones is the fault that makes each node claim a zone of its own.
const FalseZones = "nodes name false zones"

// Zones returns the faults that make the cluster wrong about the zones that it survives.
func Zones() []world.Kind {
	return []world.Kind{{Kind: plan.Kind{Name: FalseZones}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
		for _, c := range w.Computers {
			c.FalseZone = "zone-of-" + c.Name
		}
	}}}
}

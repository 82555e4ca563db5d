package planted

import (
	"context"
	"math/rand/v2"
	"slices"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm"
)

// Waits returns faults that the checks of a durable machine's calls and timers must notice. They begin at plan.BeforeStart.
func Waits() []world.Kind {
	listing := func(name string, waiting ...uint64) world.Kind {
		return world.Kind{Kind: plan.Kind{Name: name}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			w.SpoilWaiting = func([]uint64) []uint64 { return waiting }
		}}
	}
	counting := func(name string, count func(w *world.World, c *world.Computer, given int) int) world.Kind {
		return world.Kind{Kind: plan.Kind{Name: name}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			w.SpoilLate = func(c *world.Computer, late fsm.Late) fsm.Late {
				return fsm.Late{Wait: late.Wait, Fire: count(w, c, late.Fire)}
			}
		}}
	}
	return []world.Kind{
		listing("a machine lists no calls"), listing("a machine lists answered calls", 1, 2, 3, 4, 5, 6),
		counting("ticks have no count", func(*world.World, *world.Computer, int) int { return 0 }),
		counting("each replica chooses a count", func(w *world.World, c *world.Computer, given int) int {
			return given * (1 + slices.Index(w.Computers, c))
		}),
	}
}

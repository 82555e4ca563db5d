package planted

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

const (
	// NoNodeFits is the fault that keeps any new replica of g1 from running.
	NoNodeFits = "no other node can run g1"
	// TiedWhenShrunk is the fault that keeps g1 from growing again.
	TiedWhenShrunk = "g1 is tied when it shrinks"
)

// Unfit returns the faults that keep a vote from the node that should get it.
func Unfit() []world.Kind {
	return []world.Kind{{Kind: plan.Kind{Name: NoNodeFits}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
		for _, c := range w.Computers {
			c.LackProgram("g1")
		}
	}}, {Kind: plan.Kind{Name: TiedWhenShrunk}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) { go tieWhenShrunk(w) }}}
}

func tieWhenShrunk(w *world.World) {
	for ; ; time.Sleep(10 * time.Millisecond) {
		for _, c := range w.Computers {
			if _, node := c.Running(); node != nil && !slices.Contains(node.Self().Groups, "g1") && node.SetTied(context.Background(), "g1", true) == nil {
				return
			}
		}
	}
}

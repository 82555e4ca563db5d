package clustersim

import (
	"context"
	"math/rand/v2"
	"testing"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

func TestARunThatNeverEndsFails_extended(t *testing.T) {
	endless := world.Kind{Kind: plan.Kind{Name: "endless step"}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
		for _, c := range w.Computers { // time passes quickly without nodes
			c.Disable()
			c.Kill()
		}
		select {}
	}}
	p := smallPlan("raft", plan.Step{Kind: endless.Name})
	p.Setup.Nodes, p.Setup.Groups[0].Replicas = 1, 1
	expect(t, "the run ends", p, endless)
}

package clustersim

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

func TestARunThatNeverEndsFails_long(t *testing.T) {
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

func TestATracedFailureIsDrawn_extended(t *testing.T) {
	failing := world.Kind{Kind: plan.Kind{Name: "failing step"}, Do: func(ctx context.Context, w *world.World, _ *rand.Rand) {
		w.Computers[0].Kill()
		<-ctx.Done()
		w.Fail("planted", "group g1 is wrong")
	}}
	p := smallPlan("raft", plan.Step{Kind: failing.Name, For: 2 * time.Second})
	p.Traced = true
	expect(t, "planted", p, failing)
}

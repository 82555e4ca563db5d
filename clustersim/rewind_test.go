package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

func TestChecksOfTheContinuousBackup_long(t *testing.T) {
	for fault, check := range map[string]string{planted.PlaysInVain: operator.RewindIsExact, planted.StoreNeverComes: operator.ArchiveCatchesUp} {
		t.Run(fault, func(t *testing.T) {
			p := smallPlan("vsr", plan.Step{Kind: fault, At: plan.BeforeStart}, plan.Step{Kind: world.RewindKind, At: time.Second, For: 3 * time.Second})
			expect(t, check, p, planted.Rewinds()...)
		})
	}
}

func TestForksOfTheContinuousBackup_long(t *testing.T) {
	// With this seed, both pasts are written to, and the first has time to store its commands.
	image, clones := plan.Step{Kind: world.ClusterImageKind, Seed: 1}, plan.Step{Kind: world.ClusterCopyKind, Seed: 1}
	calm := plan.Step{Kind: world.ClusterImageKind, Seed: 5} // no node of the second past restarts, and loads a snapshot
	planting := func(fault string) plan.Step { return plan.Step{Kind: fault, At: plan.BeforeStart} }
	for _, c := range []struct {
		name, check string
		plan        plan.Plan
	}{
		{"an image", "", smallPlan("raft", image)},
		{"a copy", "", smallPlan("vsr", clones)},
		{"untold", operator.ForkIsTold, smallPlan("vsr", planting(planted.ForkMissesPlace), image)},
		{"a wrong line", operator.ChoiceEndsFork, smallPlan("vsr", planting(planted.ForkStartsEmpty), calm)},
	} {
		t.Run(c.name, func(t *testing.T) { expect(t, c.check, c.plan, planted.Rewinds()...) })
	}
}

package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

// withLargeState gives the step no time among the faults.
func withLargeState(engine string, steps ...plan.Step) plan.Plan {
	p := smallPlan(engine, append(steps, plan.Step{Kind: operator.LargeKind})...)
	p.Length = time.Second
	return p
}

func TestStateThatFitsOnce_long(t *testing.T) {
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) { expect(t, "", withLargeState(engine)) })
	}
}

func TestSecondLargeStateIsNoticed_long(t *testing.T) {
	p := withLargeState("raft", plan.Step{Kind: "memory is not measured", At: plan.BeforeStart})
	expect(t, operator.TrialsFit, p, planted.Disks()...)
}

func TestRestoreOfALargeStateIsChecked_long(t *testing.T) {
	p := withLargeState("vsr", plan.Step{Kind: planted.LoadsOnlyInTrials, At: plan.BeforeStart})
	expect(t, operator.LargeRestores, p, planted.Overlap()...)
}

package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

// reverting gives the step no time among the faults.
func reverting(engine string, steps ...plan.Step) plan.Plan {
	p := smallPlan(engine, append(steps, plan.Step{Kind: operator.RevertKind})...)
	p.Length = time.Second
	return p
}

func TestRevert_long(t *testing.T) {
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) { expect(t, "", reverting(engine)) })
	}
}

func TestRevertIsChecked_long(t *testing.T) {
	p := reverting("vsr", plan.Step{Kind: planted.LoadsOnlyInTrials, At: plan.BeforeStart})
	expect(t, operator.RevertReturns, p, planted.Overlap()...)
}

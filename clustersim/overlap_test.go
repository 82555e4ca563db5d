package clustersim

import (
	"fmt"
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

// overlapping gives the step no time among the faults. With an even seed, the upgrade begins first.
func overlapping(engine string, seed uint64, steps ...plan.Step) plan.Plan {
	p := smallPlan(engine, append(steps, plan.Step{Kind: operator.OverlapKind, Seed: seed})...)
	p.Length = time.Second
	return p
}

func TestRestoreAndUpgradeOverlap_long(t *testing.T) {
	for _, engine := range []string{"raft", "vsr"} {
		for seed := range uint64(2) {
			t.Run(fmt.Sprint(engine, seed), func(t *testing.T) { expect(t, "", overlapping(engine, seed)) })
		}
	}
}

func TestOverlapIsChecked_long(t *testing.T) {
	p := overlapping("vsr", 1, plan.Step{Kind: planted.LoadsOnlyInTrials, At: plan.BeforeStart})
	expect(t, operator.TriedIsExecuted, p, planted.Overlap()...)
}

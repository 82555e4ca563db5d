package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

func TestTakeoversAreChecked_long(t *testing.T) {
	takingOver := func(engine string, steps ...plan.Step) plan.Plan {
		p := smallPlan(engine, append(steps, plan.Step{Kind: operator.TakeoverKind})...)
		p.Length = time.Second
		return p
	}
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) { expect(t, "", takingOver(engine)) })
	}
	for fault, check := range map[string]string{
		planted.HeirCommitsEarly: world.FileHasOneVersion,
		planted.HeirSkipsBatches: world.TakeoverLosesNothing,
	} {
		t.Run(fault, func(t *testing.T) {
			expect(t, check, takingOver("vsr", plan.Step{Kind: fault, At: plan.BeforeStart}), planted.Takeovers()...)
		})
	}
}

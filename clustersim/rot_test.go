package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

func TestRotIsChecked_long(t *testing.T) {
	rotting := func(engine string, steps ...plan.Step) plan.Plan {
		p := smallPlan(engine, append(steps, plan.Step{Kind: operator.RotKind})...)
		p.Length = 5 * time.Second
		return p
	}
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) { expect(t, "", rotting(engine)) })
	}
	for fault, check := range map[string]string{planted.NothingIsChecked: operator.RotIsMended, planted.HashesDiffer: world.SoundIsTrusted} {
		t.Run(fault, func(t *testing.T) {
			expect(t, check, rotting("vsr", plan.Step{Kind: fault, At: plan.BeforeStart}), planted.Rots()...)
		})
	}
}

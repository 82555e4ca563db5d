package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

func TestDivergenceIsChecked_long(t *testing.T) {
	diverging := func(engine string, steps ...plan.Step) plan.Plan {
		p := smallPlan(engine, append(steps, plan.Step{Kind: "a machine diverges"})...)
		p.Length = time.Second
		return p
	}
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) { expect(t, "", diverging(engine)) })
	}
	for fault, check := range map[string]string{
		"digests miss the difference":       operator.DivergenceFound,
		"every replica sends wrong outputs": operator.DivergenceHidden,
	} {
		t.Run(fault, func(t *testing.T) {
			expect(t, check, diverging("vsr", plan.Step{Kind: fault, At: plan.BeforeStart}), planted.Divergences()...)
		})
	}
}

func TestDisputeIsChecked_long(t *testing.T) {
	disputing := func(engine string, steps ...plan.Step) plan.Plan {
		p := smallPlan(engine, append(steps, plan.Step{Kind: "no two machines agree"})...)
		p.Length = time.Second
		return p
	}
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) { expect(t, "", disputing(engine)) })
	}
	blind := plan.Step{Kind: "digests miss the difference", At: plan.BeforeStart}
	expect(t, operator.DisputeStops, disputing("vsr", blind), planted.Divergences()...)
}

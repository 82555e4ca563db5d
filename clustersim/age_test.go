package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

func aging(engine string, steps ...plan.Step) plan.Plan {
	p := smallPlan(engine, append(steps, plan.Step{Kind: operator.AgeKind})...)
	p.Length = time.Second
	return p
}

func TestAgedGroupRestartsSoon_long(t *testing.T) {
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) { expect(t, "", aging(engine)) })
	}
}

func TestAgedGroupIsChecked_long(t *testing.T) {
	for fault, check := range map[string]string{planted.StoresNoSnapshot: operator.RestartIsShort, planted.RetainsNothing: operator.HistoryIsLong} {
		t.Run(fault, func(t *testing.T) {
			expect(t, check, aging("vsr", plan.Step{Kind: fault, At: plan.BeforeStart}), planted.Age()...)
		})
	}
}

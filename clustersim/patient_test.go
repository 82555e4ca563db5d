package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

func TestCallsOfDurableMachinesAreChecked_long(t *testing.T) {
	waiting := func(engine string, steps ...plan.Step) plan.Plan {
		p := smallPlan(engine, append(steps, plan.Step{Kind: "calls wait while all machines die"})...)
		p.Length = time.Second
		return p
	}
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) {
			expect(t, "", waiting(engine, plan.Step{Kind: "calls wait while nodes restart in turn"}, plan.Step{Kind: "calls wait while all nodes crash"}))
		})
	}
	for fault, check := range map[string]string{
		"a machine lists no calls":       operator.CallOutlivesRestarts,
		"a machine lists answered calls": operator.AnsweredCallEnds,
		"ticks have no count":            operator.LateTimersFire,
		"each replica chooses a count":   operator.LateTimersFire,
	} {
		t.Run(fault, func(t *testing.T) {
			expect(t, check, waiting("vsr", plan.Step{Kind: fault, At: plan.BeforeStart}), planted.Waits()...)
		})
	}
}

package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

func TestSkipsAreChecked_long(t *testing.T) {
	throwing := func(engine string, steps ...plan.Step) plan.Plan {
		p := smallPlan(engine, append(steps, plan.Step{Kind: "commands throw"})...)
		p.Length = time.Second
		return p
	}
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) {
			expect(t, "", throwing(engine, plan.Step{Kind: "commands throw while a node crashes"}))
		})
		for _, kind := range []string{"commands throw while the leader leaves", "machines lack disk"} {
			t.Run(engine+"/"+kind, func(t *testing.T) {
				p := smallPlan(engine, plan.Step{Kind: kind})
				p.Length = time.Second
				expect(t, "", p)
			})
		}
	}
	for fault, check := range map[string]string{
		"a command that throws leaves its effect": operator.SkipHasNoEffect,
		"the other commands are executed twice":   operator.SkipLosesNothing,
		"a command throws for lack of disk":       operator.SkipGoesOn,
	} {
		t.Run(fault, func(t *testing.T) {
			expect(t, check, throwing("vsr", plan.Step{Kind: fault, At: plan.BeforeStart}), planted.Throws()...)
		})
	}
}

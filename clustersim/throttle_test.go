package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

func throttled(engine string, steps ...plan.Step) plan.Plan {
	p := smallPlan(engine, append(steps, plan.Step{Kind: operator.ThrottleKind, For: time.Second})...)
	p.Length = time.Second
	return p
}

func TestThrottledGroupsReplaceTheirLeader_long(t *testing.T) {
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) { expect(t, "", throttled(engine)) })
	}
}

func TestThrottledGroupsAreChecked_long(t *testing.T) {
	expect(t, operator.SlowDisksServe, throttled("raft", plan.Step{Kind: planted.FixedElections, At: plan.BeforeStart}), planted.Throttle()...)
}

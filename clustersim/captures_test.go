package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

func capturing(engine string, steps ...plan.Step) plan.Plan {
	p := smallPlan(engine, append(steps, plan.Step{Kind: operator.CaptureKind, For: time.Second})...)
	p.Length, p.Setup.Snapshots.Entries = time.Second, 50
	return p
}

func TestNobodyWaitsForLongCaptures_long(t *testing.T) {
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) { expect(t, "", capturing(engine)) })
	}
}

func TestLongCapturesAreChecked_long(t *testing.T) {
	expect(t, operator.CapturesPauseNobody, capturing("vsr", plan.Step{Kind: planted.CaptureHoldsAll, At: plan.BeforeStart}), planted.Captures()...)
}

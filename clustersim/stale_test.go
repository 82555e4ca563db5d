package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

func TestEarlyStaleReadsAreFound_long(t *testing.T) {
	restarting := func(engine string, steps ...plan.Step) plan.Plan {
		p := smallPlan(engine, append(steps, atSecond(0, "probe stale reads"), plan.Step{Kind: planted.SlowReturn, For: 8 * time.Second})...)
		p.Seed, p.Length, p.Setup.PluginDelay = 82, 11*time.Second, 100*time.Microsecond
		return p
	}
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) { expect(t, "", restarting(engine), planted.Stale()...) })
	}
	t.Run("planted", func(t *testing.T) {
		p := restarting("vsr", plan.Step{Kind: planted.LogsSeemEmpty, At: plan.BeforeStart})
		expect(t, "a stale read comes from a replica that has caught up", p, planted.Stale()...)
	})
}

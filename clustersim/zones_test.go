package clustersim

import (
	"fmt"
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

// The zone is away for longer than replace_after, so its voters go to the other two, and must come back.
func TestAZoneFailsAndReturns_long(t *testing.T) {
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) {
			p := smallPlan(engine, plan.Step{Kind: operator.ZoneKind, At: time.Second, For: 28 * time.Second, Seed: 1})
			p.Length, p.Setup.Nodes, p.Setup.Zones, p.Setup.ReplaceAfter = plan.Length, 6, 3, 5*time.Second
			expect(t, "", p)
		})
	}
}

func TestAGroupThatNeedsAZoneIsFound_long(t *testing.T) {
	p := smallPlan("vsr", plan.Step{Kind: planted.FalseZones, At: plan.BeforeStart}, plan.Step{Kind: operator.ZoneKind, For: time.Second})
	p.Length, p.Setup.Zones = time.Second, 2
	expect(t, operator.ZoneIsOutlived, p, planted.Zones()...)
}

func TestASiteIsLost_long(t *testing.T) {
	for _, engine := range []string{"raft", "vsr"} {
		for seed := range uint64(4) {
			t.Run(fmt.Sprint(engine, "-", seed), func(t *testing.T) {
				p := smallPlan(engine, plan.Step{Kind: operator.SiteKind, Seed: seed + 1})
				p.Length, p.Setup.Nodes, p.Setup.Zones = time.Second, 6, 2+int(seed)/3
				expect(t, "", p)
			})
		}
	}
}

func TestAStandbyThatLacksACommandIsFound_long(t *testing.T) {
	p := smallPlan("vsr", plan.Step{Kind: planted.StandbyMisses, At: plan.BeforeStart}, plan.Step{Kind: operator.SiteKind, Seed: 1})
	p.Length, p.Setup.Nodes, p.Setup.Zones = time.Second, 6, 2
	expect(t, operator.StandbyTakesOver, p, planted.Zones()...)
}

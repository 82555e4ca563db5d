package clustersim

//test:norace the runs have processes of their own, without the race detector

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/hunt"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/internal/base/system/race"
)

func TestShipped(t *testing.T) {
	skipUnderRace(t)
	Test(t, Shipped()...)
}

func skipUnderRace(t *testing.T) {
	if race.Enabled {
		t.Skip("the runs have processes of their own, without the race detector")
	}
}

// expect runs a plan, whose steps may be of the planted kinds. The run must fail the check, or
// pass if that is "".
func expect(t *testing.T, check string, p plan.Plan, planted ...world.Kind) {
	t.Helper()
	skipUnderRace(t)
	hunt.Expect(t, simulator(Shipped(), planted...), p, check)
}

// smallPlan has three nodes, a group g1 on all of them, and five seconds for its steps.
func smallPlan(engine string, steps ...plan.Step) plan.Plan {
	return plan.Plan{Seed: 1, Length: 5 * time.Second, Steps: steps, Setup: plan.Setup{
		Nodes: 3, Groups: []plan.Group{{Name: "g1", Engine: engine, Replicas: 3}},
		Delay: time.Millisecond, Sync: time.Millisecond, Heartbeat: 100 * time.Millisecond, Election: 500 * time.Millisecond,
	}}
}

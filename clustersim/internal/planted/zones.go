package planted

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

const (
	// FalseZones is the fault that makes each node claim a zone of its own.
	FalseZones = "nodes name false zones"
	// StandbyMisses is the fault that keeps the last commands of g1 before a take-over from the standby.
	StandbyMisses = "the standby misses commands"
)

// Zones returns the faults that make the cluster wrong about the zones that it survives.
func Zones() []world.Kind {
	return []world.Kind{{Kind: plan.Kind{Name: FalseZones}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
		for _, c := range w.Computers {
			c.FalseZone = "zone-of-" + c.Name
		}
	}}, {Kind: plan.Kind{Name: StandbyMisses}, Do: partZones}}
}

func partZones(_ context.Context, w *world.World, _ *rand.Rand) {
	for !w.Ledger.Expected("g1", ledger.Recover) {
		time.Sleep(time.Millisecond)
	}
	hosts := map[string][]string{}
	for _, c := range w.Computers {
		hosts[c.Zone()] = append(hosts[c.Zone()], c.Host)
	}
	defer w.Net.Inject(memnet.Fault{From: hosts["zone1"], To: hosts["zone2"], Cut: true})()
	time.Sleep(5 * time.Second)
}

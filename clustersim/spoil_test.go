package clustersim

import (
	"fmt"
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

// spoiling has one step. The rest of its seed by 3 says whether the snapshots heal, or an upgrade gets the state, or replays the log.
// With the seeds 3 to 5 they fail in writing.
func spoiling(engine string, seed uint64, steps ...plan.Step) plan.Plan {
	p := smallPlan(engine, append(steps, plan.Step{Kind: operator.SpoilKind, Seed: seed})...)
	p.Length = time.Second
	return p
}

func TestGroupOutlivesFailingSnapshots_extended(t *testing.T) {
	for seed, engine := range map[uint64]string{0: "raft", 1: "vsr", 2: "raft", 5: "vsr"} {
		t.Run(fmt.Sprint(engine, seed), func(t *testing.T) { expect(t, "", spoiling(engine, seed)) })
	}
}

func TestFailingSnapshotsAreChecked_long(t *testing.T) {
	for fault, c := range map[string]struct {
		check string
		seed  uint64
	}{
		planted.SnapshotStops:   {operator.SpoiledServes, 0},
		planted.SnapshotRepeats: {operator.SpoiledSeldom, 0},
		planted.SnapshotIsMute:  {operator.SpoiledIsTold, 0},
		planted.NoHandover:      {operator.SpoiledEnds, 1},
	} {
		t.Run(fault, func(t *testing.T) {
			expect(t, c.check, spoiling("vsr", c.seed, plan.Step{Kind: fault, At: plan.BeforeStart}), planted.Spoilings()...)
		})
	}
}

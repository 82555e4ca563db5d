package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
	"github.com/diarchy/diarchy/clustersim/internal/progress"
)

// unhealed has so many steps of progress.Kind, and a spare node for moves.
func unhealed(engine string, times uint64, steps ...plan.Step) plan.Plan {
	for seed := range times {
		steps = append(steps, plan.Step{Kind: progress.Kind, Seed: seed})
	}
	p := smallPlan(engine, steps...)
	p.Length, p.Setup.Spare = time.Second, 1
	return p
}

func TestAMajorityCommitsWithoutHealing_long(t *testing.T) {
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) { expect(t, "", unhealed(engine, 8)) })
	}
}

func TestAMajorityThatDoesNotCommitIsFound_long(t *testing.T) {
	expect(t, progress.MajorityCommits, unhealed("vsr", 1, plan.Step{Kind: planted.NeedsAll, At: plan.BeforeStart}), planted.Progress()...)
}

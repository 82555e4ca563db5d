package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/bounds"
	"github.com/diarchy/diarchy/clustersim/internal/faults"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

func TestLeaksAreFound_long(t *testing.T) {
	for leak, check := range map[string]string{
		"many goroutines": bounds.Goroutines, "many sockets": bounds.Connections, "many open files": bounds.OpenFiles,
		"one goroutine": bounds.LeavesNone, "one socket": bounds.LeavesNone, "one open file": bounds.LeavesNone,
		"temporary file": bounds.Files, "old snapshots": bounds.Files, "old segments": bounds.Files, "directory of no group": bounds.Files,
		"unread bytes": bounds.Queues, "engine that does not close": bounds.Stops,
	} {
		t.Run(leak, func(t *testing.T) {
			p := smallPlan("vsr", plan.Step{Kind: leak, At: plan.BeforeStart})
			p.Length, p.Setup.Nodes, p.Setup.Groups[0].Replicas = time.Millisecond, 1, 1
			expect(t, check, p, planted.Leaks()...)
		})
	}
}

func TestAReplicaThatNeverCatchesUpIsFound_long(t *testing.T) {
	p := smallPlan("vsr", plan.Step{Kind: "wasted link", At: plan.BeforeStart}, plan.Step{Kind: "lasting slow link", At: time.Second, For: time.Minute})
	expect(t, faults.CatchesUp, p, planted.WastedLink())
}

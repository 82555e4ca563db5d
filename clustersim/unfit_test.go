package clustersim

import (
	"fmt"
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
)

func unfitPlan(engine string, nodes int, more ...plan.Step) plan.Plan {
	p := smallPlan(engine, append([]plan.Step{{Kind: operator.UnfitKind, For: time.Second, Seed: 1}}, more...)...)
	p.Length, p.Setup.Nodes = 3*time.Second, nodes
	return p
}

func TestAVoterIsDisplaced_long(t *testing.T) {
	for _, engine := range []string{"raft", "vsr"} {
		for _, c := range []struct {
			nodes        int
			replaceAfter time.Duration
		}{{3, 0}, {6, 0}, {6, 5 * time.Second}} {
			t.Run(fmt.Sprint(engine, "-", c.nodes, "-", c.replaceAfter), func(t *testing.T) {
				p := unfitPlan(engine, c.nodes)
				p.Setup.ReplaceAfter = c.replaceAfter
				expect(t, "", p)
			})
		}
	}
}

func TestAReplicaThatFindsNoNodeIsFound_long(t *testing.T) {
	expect(t, operator.FindsAFitNode, unfitPlan("vsr", 5, atSecond(2, planted.NoNodeFits)), planted.Unfit()...)
}

func TestAVoteThatStaysAwayIsFound_long(t *testing.T) {
	expect(t, operator.VoteReturns, unfitPlan("vsr", 3, atSecond(2, planted.TiedWhenShrunk)), planted.Unfit()...)
}

package clustersim

import (
	"testing"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

func TestCopiesAreChecked_long(t *testing.T) {
	t.Run("a clone", func(t *testing.T) { expect(t, "", smallPlan("vsr", atSecond(1, operator.CloneKind))) })
	t.Run("an image", func(t *testing.T) { expect(t, "", smallPlan("raft", atSecond(1, operator.ImageKind))) })
	t.Run("a crash loses the marks", func(t *testing.T) {
		expect(t, world.CalledACopy, smallPlan("vsr", atSecond(4, "a crash loses the marks")), planted.Copies()...)
	})
}

func TestCopyWithoutMarksIsFound_long(t *testing.T) {
	unmarked := plan.Step{Kind: "no node makes a mark", At: plan.BeforeStart}
	expect(t, "replicas agree", smallPlan("raft", unmarked, atSecond(1, operator.ImageKind)), planted.Copies()...)
}

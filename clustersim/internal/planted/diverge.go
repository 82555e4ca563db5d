package planted

import (
	"slices"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm"
)

// Divergences returns faults that the checks of a machine that diverges must notice. They begin at plan.BeforeStart.
func Divergences() []world.Kind {
	rewriting := func(name string, change func([]byte) []byte) world.Kind {
		return applying(name, nil, func(b fsm.Batch, results []fsm.Result) { ledger.Rewrite(b, results, change) })
	}
	return []world.Kind{
		rewriting("digests miss the difference", func([]byte) []byte { return nil }),
		rewriting("every replica sends wrong outputs", func(data []byte) []byte { return append(slices.Clip(data), '!') }),
	}
}

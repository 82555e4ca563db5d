package planted

import (
	"context"
	"math/rand/v2"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm"
)

// CaptureHoldsAll is the fault of Captures.
const CaptureHoldsAll = "a capture holds up all machines"

// Captures returns a fault that the check of long captures must notice. It begins at plan.BeforeStart.
func Captures() []world.Kind {
	return []world.Kind{{Kind: plan.Kind{Name: CaptureHoldsAll}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
		turn := make(chan struct{}, 1)
		wrapKV(w, func(m *ledger.Machine, _ string) fsm.Machine { return oneAtATime{m, turn} })
	}}}
}

type oneAtATime struct {
	*ledger.Machine
	turn chan struct{}
}

func (m oneAtATime) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	m.turn <- struct{}{}
	<-m.turn
	return m.Machine.Apply(ctx, b, results)
}

func (m oneAtATime) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	m.turn <- struct{}{}
	defer func() { <-m.turn }()
	return m.Machine.Snapshot(ctx)
}

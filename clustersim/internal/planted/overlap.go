package planted

import (
	"context"
	"io"
	"math/rand/v2"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm"
)

// LoadsOnlyInTrials is the fault of Overlap.
const LoadsOnlyInTrials = "a machine loads a backup only in its trial"

// Overlap returns a fault that the check of restores and upgrades must notice. It begins at plan.BeforeStart.
func Overlap() []world.Kind {
	return []world.Kind{{Kind: plan.Kind{Name: LoadsOnlyInTrials}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
		wrapKV(w, func(m *ledger.Machine, _ string) fsm.Machine { return onlyInTrials{m} })
	}}}
}

type onlyInTrials struct{ *ledger.Machine }

func (m onlyInTrials) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	if info.Index > 1<<40 { // the numbers jump when the group executes a restore
		<-ctx.Done() // after an error the machine would halt, which another check notices
		return ctx.Err()
	}
	return m.Machine.Restore(ctx, info, r)
}

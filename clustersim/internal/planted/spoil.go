package planted

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm"
)

// The faults of Spoilings.
const (
	SnapshotStops   = "a failed snapshot stops all machines"
	SnapshotRepeats = "a failed snapshot is repeated at once"
	SnapshotIsMute  = "a failed snapshot hides its cause"
	NoHandover      = "a machine is not told of the handover"
)

// Spoilings returns faults that the checks of failing snapshots must notice. They begin at plan.BeforeStart.
func Spoilings() (all []world.Kind) {
	for _, name := range []string{SnapshotStops, SnapshotRepeats, SnapshotIsMute, NoHandover} {
		all = append(all, world.Kind{Kind: plan.Kind{Name: name}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			failed := new(atomic.Int64)
			wrapKV(w, func(m *ledger.Machine, _ string) fsm.Machine { return badSaver{m, name, failed} })
		}})
	}
	return all
}

type badSaver struct {
	*ledger.Machine
	fault  string
	failed *atomic.Int64 // when the first snapshot of any machine has failed, in Unix nanoseconds
}

func (m badSaver) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	if at := m.failed.Load(); m.fault == SnapshotStops && at != 0 && b.Time > at+int64(2*time.Second) { // after the operator's first look
		world.Sleep(ctx, plan.Length)
	}
	return m.Machine.Apply(ctx, b, results)
}

func (m badSaver) Snapshot(context.Context) (fsm.Snapshot, error) {
	s, err := m.Machine.Snapshot(context.Background())
	if err == nil {
		return s, nil
	}
	m.failed.CompareAndSwap(0, time.Now().UnixNano())
	for i := 0; m.fault == SnapshotRepeats && i < 100; i++ {
		s, err = m.Machine.Snapshot(context.Background())
	}
	if m.fault == SnapshotIsMute {
		err = errors.New("it has failed")
	}
	return s, err
}

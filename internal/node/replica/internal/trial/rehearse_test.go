package trial

import (
	"context"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/portion"
)

var flood = slices.Repeat([]fsm.Output{fsm.Event("", make([]byte, triedOutputBytes/4))}, 9)

type flooder struct{ fsm.Machine }

func (flooder) Apply(_ context.Context, _ fsm.Batch, results []fsm.Result) error {
	results[0].Out = flood
	return nil
}

type streamingFlooder struct{ fsm.Machine }

func (streamingFlooder) ApplyInPortions(_ context.Context, _ fsm.Batch, _ []fsm.Result, _ portion.Deliver, early portion.Early) error {
	for out := range slices.Chunk(flood, 3) {
		early(0, out)
	}
	return nil
}

func TestTrialKeepsTheFirstOutputs(t *testing.T) {
	for _, m := range []fsm.Machine{flooder{}, streamingFlooder{}} {
		results := make([]fsm.Result, 1)
		err := triedMachine{m}.Apply(t.Context(), fsm.Batch{Entries: make([]fsm.Entry, 1)}, results)
		if err != nil || len(results[0].Out) != 4 {
			t.Errorf("%T: %d outputs, %v", m, len(results[0].Out), err)
		}
	}
}

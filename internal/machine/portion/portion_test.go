package portion

import (
	"context"
	"errors"
	"testing"

	"github.com/diarchy/diarchy/fsm"
)

type machine struct {
	fsm.Base
	apply func(fsm.Batch, []fsm.Result) error
}

func (m machine) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	return m.apply(b, results)
}

func batchOf(n int) fsm.Batch {
	b := fsm.Batch{Entries: make([]fsm.Entry, n), Time: 1000}
	for i := range b.Entries {
		b.Entries[i] = fsm.Entry{Index: uint64(i), Time: int64(i)}
	}
	return b
}

// The machine reuses the memory of its results. Each call has the time of its own end.
func TestResultsOutliveLaterCalls(t *testing.T) {
	const n = 100
	var memory [n]byte
	var out [n]fsm.Output
	results := make([]fsm.Result, n)
	err := Apply(t.Context(), machine{apply: func(b fsm.Batch, results []fsm.Result) error {
		if last := b.Entries[len(b.Entries)-1]; len(results) != len(b.Entries) || (b.Time == last.Time) == (last.Index == n-1) {
			t.Errorf("the call up to %d has the time %d and %d results", last.Index, b.Time, len(results))
		}
		for i, e := range b.Entries {
			memory[i] = byte(e.Index)
			results[i].Value = memory[i : i+1]
			out[i] = fsm.Answer(e.Index, results[i].Value, "")
			results[i].Out = out[i : i+1]
		}
		return nil
	}}, batchOf(n), results, 0, nil)
	for i, r := range results {
		if err != nil || len(r.Value) != 1 || r.Value[0] != byte(i) {
			t.Fatalf("result %d is %v, %v", i, r.Value, err)
		}
		if o := r.Out[0]; o.Call != uint64(i) || o.Data[0] != byte(i) {
			t.Fatalf("result %d has the output %v", i, o)
		}
	}
}

func TestOutputsCountAsHeld(t *testing.T) {
	for name, out := range map[string][]fsm.Output{"long": {{Data: make([]byte, HeldBytes)}}, "many": make([]fsm.Output, HeldBytes/64)} {
		delivered := 0
		held := Held{Results: []fsm.Result{{Out: out}}, Deliver: func(n int) error { delivered = n; return nil }}
		if err := held.Add(1); err != nil || delivered != 1 {
			t.Errorf("%s: %d results were delivered, %v", name, delivered, err)
		}
	}
}

func TestDeliveredResultsAreCleared(t *testing.T) {
	large, stop := make([]byte, HeldBytes), errors.New("stop")
	results := make([]fsm.Result, 5)
	err := Apply(t.Context(), machine{apply: func(_ fsm.Batch, results []fsm.Result) error {
		results[0].Value = large
		return nil
	}}, batchOf(len(results)), results, 2*CallBytes, func(n int) error {
		for i, r := range results {
			if (len(r.Value) > 0) != (i == n-1) {
				t.Errorf("at delivery %d, result %d has %d bytes", n, i, len(r.Value))
			}
		}
		if n == 3 {
			return stop
		}
		return nil
	})
	if !errors.Is(err, stop) {
		t.Error(err)
	}
}

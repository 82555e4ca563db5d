package machine

import (
	"errors"
	"testing"

	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/plugins/plugintest"
)

// TestMachine checks the results, without a cluster. Time passes only with r.Advance.
func TestMachine(t *testing.T) {
	ctx, r := t.Context(), fsmtest.Start(t, New())
	if s, err := Add.Call(ctx, r, Order{Item: "apples", Count: 3}); s.Count != 3 {
		t.Errorf("add: %v, %v", s, err)
	}
	if s, err := Take.Call(ctx, r, Order{Item: "apples", Count: 1}); s.Count != 2 {
		t.Errorf("take: %v, %v", s, err)
	}
	if _, err := Take.Call(ctx, r, Order{Item: "apples", Count: 9}); !errors.Is(err, ErrNotEnough) {
		t.Errorf("take too many: %v", err)
	}
	if s, err := StockOf.Call(ctx, r, Lookup{Item: "apples"}); s.Count != 2 || !s.Changed.Equal(r.Time) {
		t.Errorf("stock: %v, %v", s, err)
	}
}

// TestContract checks what Diarchy requires of every state machine, for example that it is
// deterministic and that its snapshots are complete. It runs the example commands through
// the plugin protocol.
func TestContract(t *testing.T) {
	fsmtest.Run(t, plugintest.Factory(t, fsmtest.InProcess(New)), fsmtest.Options{})
}

package cli

import (
	"maps"
	"testing"
)

func TestEnginesAcceptTheirOwnTimeouts(t *testing.T) {
	for name, d := range engines {
		if err := d.Check("", d.Timeouts); err != nil || len(d.Timeouts) == 0 {
			t.Errorf("engine %s names timeouts %v: %v", name, d.Timeouts, err)
		}
	}
}

func TestVariantStock(t *testing.T) {
	a, err := contestantNamed("raft:stock+heartbeat=200ms")
	if want := map[string]string{"stock": "true", "heartbeat": "200ms"}; err != nil || !maps.Equal(a.Options, want) {
		t.Errorf("options %v, %v", a.Options, err)
	}
	if _, err := contestantNamed("raft:stock+wal"); err == nil {
		t.Error("stock was accepted with another log store")
	}
}

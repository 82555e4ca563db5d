package framework

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A replica moves only if its node has been gone without a break, and not during an upgrade.
func TestReplicaToMove(t *testing.T) {
	s := &catalogue.State{
		Nodes:  []catalogue.Node{{ID: "a"}, {ID: "b"}, {ID: "spare"}},
		Groups: []catalogue.Group{{GroupInfo: service.GroupInfo{Placed: []engine.NodeID{"a", "b"}}}},
	}
	const replaceAfter = 2 * time.Second
	var gone absences
	for second, step := range []struct {
		b, spareRuns string
		moves        engine.NodeID
	}{
		{b: "failed"}, {b: "failed"}, {b: "suspect"},
		{b: "failed"}, {b: "left"}, {b: "failed", moves: "b"},
		{b: "failed", spareRuns: "v2"}, {b: "failed", moves: "b"}, {b: "alive"},
	} {
		r := roster{view: newCatalogueView(0, s), hasGossip: true, self: "a", members: []service.NodeInfo{
			{ID: "b", Status: step.b}, {ID: "spare", Status: "alive", Version: step.spareRuns},
		}}
		now := time.Unix(int64(second), 0)
		gone = r.absences(gone, now)
		if _, from := r.replicaToMove(gone, now.Add(-replaceAfter)); from != step.moves {
			t.Errorf("second %d: the replica of %q moves, want %q", second, from, step.moves)
		}
	}
}

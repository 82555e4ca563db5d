package framework

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/service"
)

// A node's replicas move only if it has been gone without a break, and not during an upgrade.
func TestOverdue(t *testing.T) {
	s := &catalogue.State{Nodes: []catalogue.Node{{ID: "a"}, {ID: "b"}, {ID: "spare"}}}
	var gone absences
	for second, step := range []struct {
		b, spareRuns string
		overdue      int
	}{
		{b: "failed"}, {b: "failed"}, {b: "suspect"},
		{b: "failed"}, {b: "left"}, {b: "failed", overdue: 1},
		{b: "failed", spareRuns: "v2"}, {b: "failed", overdue: 1}, {b: "alive"},
	} {
		r := roster{view: newCatalogueView(0, s), hasGossip: true, self: "a", members: []service.NodeInfo{
			{ID: "b", Status: step.b}, {ID: "spare", Status: "alive", Version: step.spareRuns},
		}}
		now := time.Unix(int64(second), 0)
		gone = r.absences(gone, now)
		if got := r.overdue(gone, now, 2*time.Second); len(got) != step.overdue {
			t.Errorf("second %d: %q are overdue", second, got)
		}
	}
}

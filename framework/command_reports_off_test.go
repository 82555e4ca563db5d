package framework

import (
	"testing"

	"github.com/diarchy/diarchy/framework/service"
)

// While commands are neither traced nor logged, watching them allocates nothing.
func TestWatchIsFreeWhileOff(t *testing.T) {
	w := unopenedNode(t).reporter
	cs, done := make([]service.Command, 3), func(int, service.Receipt, error) {}
	if count := testing.AllocsPerRun(1000, func() {
		_, watch := w.begin(t.Context(), "notes")
		if watch.add(observedCommand(&cs[0])) != nil {
			t.Error("a command is watched")
		}
		watch.addCommands(cs, done)
	}); count != 0 {
		t.Errorf("%v allocations for each command", count)
	}
}

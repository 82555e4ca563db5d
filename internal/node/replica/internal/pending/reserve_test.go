package pending

import (
	"testing"

	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

func TestOutcomeOfAnUpgradeGetsPastThoseThatWaitForIt(t *testing.T) {
	table := New(2, 1<<20)
	table.Lock()
	defer table.Unlock()
	add := func(kind codec.Control) bool { return table.AddLocked(&Call{Control: kind}, 0, 10, 0, nil) != 0 }
	for add(0) || add(codec.ControlConsumer) {
	}
	if !add(codec.ControlUpgradeOutcome) {
		t.Error("a full table refuses the entry that would empty it")
	}
}

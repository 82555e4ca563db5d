package backup

import (
	"fmt"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/testkit/memstore"
)

// Only the old site of a take-over has stored anything of the group.
func TestATimeAfterARecoveryNeedsTheRecoveredLine(t *testing.T) {
	store, g := memstore.New(), service.GroupInfo{ID: engine.UUID{7}}
	m := Moment{archive.Archive{Store: store}, service.Until{Time: 50}}
	for _, name := range []string{"states/00000000000000000000-0-0-0-true", "log/00000000000000000010-10-100-0-0"} {
		store.Swap(fmt.Sprintf("continuous/%s/groups/g_%s_0000000000/%s", m.Cluster, g.ID, name), []byte{})
	}
	old, err := m.planFor(t.Context(), g)
	if err != nil {
		t.Fatal(err)
	}
	g.Incarnation = catalogue.NextIncarnation(0, []engine.NodeID{"w1"})
	if _, err := m.planFor(t.Context(), g); err == nil || !strings.Contains(err.Error(), "--line "+old.Tag()) {
		t.Errorf("after the recovery: %v", err)
	}
	m.Wanted = []string{old.Tag()}
	if _, err := m.planFor(t.Context(), g); err != nil {
		t.Errorf("with the old line's tag: %v", err)
	}
}

package engineswitch

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// The record has no switch, as on a member that was down throughout one.
func TestEngineWithFixedMembersAlwaysExpectsASeal(t *testing.T) {
	views := view.NewLatest()
	declared := &catalogue.Compiled{Partial: map[string]catalogue.Restrictions{"elsewhere": {FixedMembers: true}}}
	views.Offer(0, &catalogue.State{Number: 1, Nodes: []catalogue.Node{{ID: "b", Compiled: declared}}})
	h := New(&Config{ID: "a", Views: views}, engine.UUID{}, nil)
	for name, isFixed := range map[string]bool{"here": true, "elsewhere": true, "raft": false} {
		driver := engine.Driver{Features: engine.Features{FixedMembers: name == "here"}}
		if got := h.Era(&datadir.Record{Started: true}, service.Era{}, service.EngineSettings{Engine: name}, driver); got.MayEnd != isFixed || got.Outside {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

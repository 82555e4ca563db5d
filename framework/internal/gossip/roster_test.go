package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// A node's replicas move only if it has been gone without a break, whichever releases the others run.
func TestOverdue(t *testing.T) {
	s := &catalogue.State{Nodes: []catalogue.Node{{ID: "a"}, {ID: "b"}, {ID: "spare"}}}
	var gone Absences
	for second, step := range []struct {
		b, spareRuns string
		overdue      int
	}{
		{b: "failed"}, {b: "failed"}, {b: "suspect"},
		{b: "failed"}, {b: "left"}, {b: "failed", overdue: 1},
		{b: "failed", spareRuns: "v2", overdue: 1}, {b: "failed", overdue: 1}, {b: "alive"},
	} {
		r := Roster{view: view.New(0, s), hasGossip: true, self: "a", members: []service.NodeInfo{
			{ID: "b", Status: step.b}, {ID: "spare", Status: "alive", Version: step.spareRuns},
		}}
		now := time.Unix(int64(second), 0)
		gone = r.Absences(gone, now)
		if got := r.Overdue(gone, now, 2*time.Second); len(got) != step.overdue {
			t.Errorf("second %d: %q are overdue", second, got)
		}
	}
}

func TestWhatGossipSays(t *testing.T) {
	v := view.New(0, &catalogue.State{Nodes: []catalogue.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}, {ID: "d", Draining: true}, {ID: "e"}}})
	members := []service.NodeInfo{{ID: "b", Status: "failed"}, {ID: "c", Status: "suspect"}, {ID: "d", Status: "alive"}, {ID: "new", Status: "alive"}}
	with, without := New(Config{ID: "a", Members: func() []service.NodeInfo { return members }}), New(Config{ID: "a"})
	with.Follow(t.Context()) // returns, because nothing tells of changes
	for want, got := range map[string][]engine.NodeID{
		"[c d b]":   with.PresentFirst([]engine.NodeID{"a", "b", "c", "d"}),
		"[a c]":     with.Roster(v).Candidates(),
		"[b c e]":   with.Roster(v).Unseen(),
		"[a b c e]": without.Roster(v).Candidates(),
		"[]":        without.Roster(v).Unseen(),
	} {
		if fmt.Sprint(got) != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
	if r := with.Roster(v); r.Unregistered() != 1 || !r.IsJoining("new") || r.IsJoining("d") {
		t.Error("only the node that the catalogue lacks is joining")
	}
}

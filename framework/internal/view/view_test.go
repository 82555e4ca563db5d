package view

import (
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

func TestReplayAfterARecoveryDoesNotTakeTheViewBack(t *testing.T) {
	vs := NewLatest()
	vs.Offer(0, &catalogue.State{Number: 20})
	for _, step := range []struct {
		offer        func(uint32, *catalogue.State)
		number, want uint64
	}{
		{vs.OfferApplied, 5, 20},
		{vs.OfferApplied, 18, 20},
		{vs.Offer, 17, 18}, // from the leader, a moment ago; two commands are lost
		{vs.OfferApplied, 6, 18},
		{vs.OfferApplied, 19, 19},
	} {
		if step.offer(1, &catalogue.State{Number: step.number}); vs.Get().State.Number != step.want {
			t.Errorf("after %d the view is at %d", step.number, vs.Get().State.Number)
		}
	}
}

func TestNodesOfAView(t *testing.T) {
	old := &catalogue.State{Nodes: []catalogue.Node{{ID: "a", Name: "n1"}, {ID: "x", Name: "n2"}, {ID: "y", Name: "n9"}}}
	v := New(0, &catalogue.State{Nodes: []catalogue.Node{{ID: "a", Name: "renamed"}, {ID: "b", Name: "n2"}, {ID: "c", Former: "n2"}}, Departed: []engine.NodeID{"d"}})
	for id, past := range map[engine.NodeID]bool{"a": false, "c": true, "d": true, "unknown": false} {
		if v.IsPast(id) != past {
			t.Errorf("node %s: past is not %t", id, past)
		}
	}
	for was, is := range map[engine.NodeID]engine.NodeID{"a": "a", "x": "b", "y": ""} {
		if got := v.SameNode(old, was); got != is {
			t.Errorf("node %s of the old catalogue is %q, want %q", was, got, is)
		}
	}
}

func TestNeedsLevel(t *testing.T) {
	for s, want := range map[*catalogue.State]error{
		{}:                                  engine.ErrNoQuorum,
		{Cluster: engine.UUID{1}}:           engine.ErrUnsupported,
		{Cluster: engine.UUID{1}, Level: 2}: nil,
	} {
		if err := New(0, s).NeedsLevel("it", 2); !errors.Is(err, want) {
			t.Errorf("%+v: got %v, want %v", s, err, want)
		}
	}
}

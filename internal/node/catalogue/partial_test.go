package catalogue

import (
	"encoding/json"
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

func withPartial(r Restrictions) *Compiled {
	return &Compiled{Engines: []string{"paxos", "raft"}, Partial: map[string]Restrictions{"paxos": r}}
}

// Earlier releases ignore the field, and all replicas of the catalogue must have the same state.
func TestRestrictionsAreStoredOnlyAtTheirLevel(t *testing.T) {
	for at, want := range map[int]bool{level.PartialEngines - 1: false, level.PartialEngines: true} {
		s, n := &State{Level: at}, Node{ID: engine.NodeID(engine.UUID{1}.String()), Name: "n1", Compiled: withPartial(Restrictions{NoTransfer: true})}
		if err := s.register(Command{Node: &n, Level: level.Max}); err != nil || RestrictionsOf(s, "paxos").NoTransfer != want {
			t.Errorf("at level %d: %v, %+v", at, err, s.Nodes[0].Compiled)
		}
	}
}

// A move would be recorded, and then fail to remove the leader.
func TestNoTransferImpliesFixedMembers(t *testing.T) {
	got := PartialEngines(map[string]engine.Driver{"raft": {}, "paxos": {Features: engine.Features{NoTransfer: true}}})
	if len(got) != 1 || got["paxos"] != (Restrictions{FixedMembers: true, NoTransfer: true}) {
		t.Errorf("got %+v", got)
	}
}

func TestRestrictionsOfAllNodesCount(t *testing.T) {
	s := &State{Nodes: []Node{
		{ID: "a", Compiled: withPartial(Restrictions{FixedMembers: true})},
		{ID: "b", Compiled: withPartial(Restrictions{NoTransfer: true})},
		{ID: "c", Compiled: withPartial(Restrictions{UntrimmedLog: true}), Former: "n1"},
		{ID: "d"},
	}}
	if got := RestrictionsOf(s, "paxos"); got != (Restrictions{FixedMembers: true, NoTransfer: true}) || RestrictionsOf(s, "raft").IsPartial() {
		t.Errorf("got %+v", got)
	}
}

// A node checks first, but its copy of the catalogue may be from before a switch.
func TestTheCatalogueRecordsNothingThatAnEngineLacks(t *testing.T) {
	fixed, whole, all := engine.UUID{1}, engine.UUID{2}, []engine.NodeID{"a", "b", "c"}
	toPaxos := &service.Eras{Switch: &service.Switch{To: service.Era{Number: 1}, Settings: service.EngineSettings{Engine: "paxos", Durability: "disk"}}}
	for name, c := range map[string]struct {
		Command
		standby []string
	}{
		"move":    {Command: Command{Op: OpMove, ID: fixed, Move: &Move{To: "b"}, Nodes: all[:1]}},
		"drain":   {Command: Command{Op: OpDrain, Target: "a"}},
		"leader":  {Command: Command{Op: OpPrefer, ID: fixed, Target: "a"}},
		"standby": {Command: Command{Op: OpStandby, Zones: []string{"west"}, Nodes: all}},
		"switch":  {Command: Command{Op: OpSwitch, Stage: Prepared, ID: whole, Eras: toPaxos, Nodes: all[:2]}},
		"create":  {Command{Op: OpCreate, ID: engine.UUID{3}, Spec: &service.GroupSpec{Name: "new", Engine: "paxos", Replicas: 1}, Nodes: all}, []string{"west"}},
	} {
		for _, r := range []Restrictions{{}, {FixedMembers: true, NoTransfer: true}} {
			s := &State{Cluster: engine.UUID{9}, Level: level.Max, Standby: c.standby, Groups: make([]Group, 2), Nodes: []Node{
				{ID: "a", Name: "n1", Zone: "east", Compiled: withPartial(r)}, {ID: "b", Name: "n2", Zone: "east"}, {ID: "c", Name: "n3", Zone: "west"},
			}}
			f, w := &s.Groups[0], &s.Groups[1]
			f.ID, f.Name, f.Engine, f.Placed = fixed, "fixed", "paxos", []engine.NodeID{"a"}
			w.ID, w.Name, w.Engine, w.Placed, w.Learners = whole, "whole", "raft", []engine.NodeID{"a", "b"}, []engine.NodeID{"b"}
			before, _ := json.Marshal(s)
			_, err := s.apply(c.Encode())
			after, _ := json.Marshal(s)
			if isSame := string(before) == string(after); isSame != r.IsPartial() || errors.Is(err, engine.ErrUnsupported) != r.IsPartial() {
				t.Errorf("%s with %+v: %v; nothing has changed: %t", name, r, err, isSame)
			}
		}
	}
}

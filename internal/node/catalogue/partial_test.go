package catalogue

import (
	"encoding/json"
	"errors"
	"slices"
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
			s := &State{Cluster: engine.UUID{9}, Level: level.MembersByEras - 1, Standby: c.standby, Groups: make([]Group, 2), Nodes: []Node{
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

// changing has a group with fixed members, whose move from c to d has prepared its era.
type changing struct {
	*testing.T
	s *State
	g *Group
}

var changeID = engine.UUID{5}

func newChanging(t *testing.T) changing {
	s := &State{Cluster: engine.UUID{9}, Level: level.Max, Number: 40, Groups: make([]Group, 1)}
	for _, id := range []engine.NodeID{"a", "b", "c", "d"} {
		s.Nodes = append(s.Nodes, Node{ID: id, Name: string(id), Compiled: withPartial(Restrictions{FixedMembers: true})})
	}
	c := changing{t, s, &s.Groups[0]}
	c.g.Engine, c.g.Durability, c.g.Placed = "paxos", "disk", []engine.NodeID{"a", "b", "c"}
	c.expect(nil, Command{Op: OpMove, Move: &Move{ID: changeID, From: "c", To: "d", Vote: true}, Nodes: c.g.Placed})
	c.expect(nil, prepareChange(changeID))
	return c
}

func prepareChange(move engine.UUID) Command {
	w := &service.Switch{To: service.Era{Number: 1}, Members: []engine.Member{{ID: "a"}, {ID: "b"}, {ID: "d"}}, Joins: "d", Leaves: "c"}
	return Command{Op: OpSwitch, Stage: Prepared, Eras: &service.Eras{Switch: w}, Move: &Move{ID: move}}
}

func (c changing) expect(want error, command Command) {
	c.Helper()
	if _, err := c.s.apply(command.Encode()); !errors.Is(err, want) {
		c.Fatalf("%s %s: got %v, want %v", command.Op, command.Stage, err, want)
	}
}

func (c changing) decide(late ...engine.NodeID) {
	w := *c.g.Switch
	w.Late = late
	c.expect(nil, Command{Op: OpSwitch, Stage: Decided, Eras: &service.Eras{Switch: &w}})
}

func TestReplicasStayUntilTheirChangeEnds(t *testing.T) {
	c := newChanging(t)
	for _, stage := range []Stage{Finished, Abandoned} {
		c.expect(engine.ErrChangeInProgress, Command{Op: OpStage, Move: &Move{ID: changeID}, Stage: stage})
	}
	c.expect(engine.ErrChangeInProgress, prepareChange(engine.UUID{6}))
}

func TestChangeThatIsCalledOffIsNotBegunAgain(t *testing.T) {
	c := newChanging(t)
	c.expect(nil, Command{Op: OpSwitch, Stage: CalledOff, Eras: &service.Eras{Switch: c.g.Switch, CalledOff: "no"}})
	c.expect(engine.ErrChangeInProgress, prepareChange(changeID))
}

// A member that has started the era before the first decision must never be allowed to found it again.
func TestTheFirstDecisionNamesTheLateMembers(t *testing.T) {
	c := newChanging(t)
	c.decide("a")
	c.decide("b")
	era := c.g.Switch.To
	c.expect(nil, Command{Op: OpSwitch, Stage: Reached, Spec: &c.g.GroupSpec, Eras: &service.Eras{Era: era}})
	if w := c.g.Founding; c.g.Era != era || w == nil || !slices.Equal(w.Late, []engine.NodeID{"a"}) {
		t.Errorf("the group has %+v", c.g.Eras)
	}
}

// Replicas of the catalogue compare their results, also with the previous release.
func TestRefusalsForFixedMembersKeepTheirText(t *testing.T) {
	c := newChanging(t)
	c.s.Level, c.g.Move, c.g.Switch = level.MembersByEras-1, nil, nil
	const want = `engine "paxos" cannot change the members of group "": switch it to another engine first, which needs all its members ` +
		`(see 'diarchy group engine --help'); if one is permanently gone, stop the group's writers, save it with ` +
		`'diarchy group snapshot save  FILE', and restore that into a new group`
	if _, err := c.s.apply(Command{Op: OpDrain, Target: "a"}.Encode()); engine.AsError(err).Message != want {
		t.Errorf("a drain: %v", err)
	}
	if err := CheckStandbyIsPossible(c.s); engine.AsError(err).Message != "nothing was changed, because a standby needs a learner of every group, and "+want {
		t.Errorf("a standby: %v", err)
	}
}

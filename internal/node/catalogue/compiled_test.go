package catalogue

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

func TestLacks(t *testing.T) {
	rich := NewCompiled([]string{"raft", "paxos"}, []string{"kv", "notes"})
	for _, c := range []struct {
		entry                 *Compiled
		reported              []string
		engine, machine, want string
	}{
		{nil, nil, "vsr", "builtin:any", ""},
		{nil, nil, "paxos", "builtin:kv", `engine "paxos"`},
		{nil, []string{"paxos"}, "paxos", "builtin:any", ""},
		{rich, nil, "paxos", "builtin:notes", ""},
		{rich, nil, "vsr", "builtin:kv", `engine "vsr"`},
		{rich, nil, "raft", "builtin:other", `machine "builtin:other"`},
		{rich, nil, "raft", "plugin:other", ""},
		{rich, nil, "raft", MachineName, ""},
		{rich, []string{"raft"}, "paxos", "builtin:kv", `engine "paxos"`},
		{NewCompiled([]string{"raft"}, nil), nil, "raft", "builtin:any", ""},
	} {
		s := &State{Nodes: []Node{{ID: "a", Compiled: c.entry}}}
		if got := s.Lacks("a", service.NodeInfo{Engines: c.reported}, service.GroupSpec{Engine: c.engine, Machine: c.machine}); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

// Earlier releases ignore the field, and all replicas of the catalogue must have the same state.
func TestTheCatalogueStoresProgramsOnlyAtTheirLevel(t *testing.T) {
	small, large := NewCompiled([]string{"paxos"}, nil), &Compiled{Builtins: []string{strings.Repeat("x", CompiledBytesMax+1)}}
	for _, c := range []struct {
		level       int
		given, want *Compiled
	}{{level.Compiled - 1, small, nil}, {level.Compiled, small, small}, {level.Compiled, large, nil}} {
		s, n := &State{Level: c.level}, Node{ID: engine.NodeID(engine.UUID{1}.String()), Name: "n1", Compiled: c.given}
		if err := s.register(Command{Node: &n, Level: level.Max}); err != nil || !s.Node(n.ID).Compiled.Equal(c.want) {
			t.Errorf("at level %d: %v, %+v", c.level, err, s.Nodes)
		}
	}
}

// The level may rise between a node's check and its command. The group would then be packed on new replicas only.
func TestALostGroupReturnsOnlyAtItsOwnLevel(t *testing.T) {
	for own, want := range map[int]int{level.RaftPacked - 1: 0, level.RaftPacked: 1} {
		s := &State{Cluster: engine.UUID{9}, Level: level.RaftPacked, Nodes: []Node{{ID: "a", Name: "n1"}}}
		_, err := s.create(Command{ID: engine.UUID{1}, Spec: &service.GroupSpec{Name: "g", Replicas: 1}, Nodes: []engine.NodeID{"a"}, Level: own})
		if len(s.Groups) != want {
			t.Errorf("a group of level %d: %v, %+v", own, err, s.Groups)
		}
	}
}

// A switch of sites that began all the same would leave the group's votes on the standby for ever.
func TestVotesLeaveASiteOnlyForNodesThatCanRunTheGroup(t *testing.T) {
	rich, poor := NewCompiled([]string{"raft", "paxos"}, nil), NewCompiled([]string{"raft"}, nil)
	for _, c := range []struct {
		b, c    *Compiled
		refused bool
	}{{rich, rich, false}, {poor, rich, false}, {nil, nil, false}, {poor, poor, true}} {
		s := &State{Level: level.Max, Groups: make([]Group, 1), Nodes: []Node{
			{ID: "a", Name: "n1", Zone: "east", Compiled: rich},
			{ID: "b", Name: "n2", Zone: "west", Compiled: c.b},
			{ID: "c", Name: "n3", Zone: "west", Compiled: c.c},
		}}
		g := &s.Groups[0]
		g.Name, g.Engine, g.Placed = "g", "paxos", []engine.NodeID{"a"}
		err := s.setStandby([]string{"east"}, []engine.NodeID{"a", "b", "c"}, false)
		if (err != nil) != c.refused || c.refused && (len(s.Standby) > 0 || !strings.Contains(err.Error(), `node n2 has no engine "paxos"`)) {
			t.Errorf("with %v and %v: %v; the standby is %v", c.b, c.c, err, s.Standby)
		}
	}
}

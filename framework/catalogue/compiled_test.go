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

package catalogue

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/level"
)

// fixedUUID is a UUID that tests can recognise.
func fixedUUID(n int) engine.UUID {
	var u engine.UUID
	u[0], u[15] = 0xaa, byte(n)
	return u
}

func fixedNode(n int) engine.NodeID { return engine.NodeID(fixedUUID(n).String()) }

// feed applies commands to a catalogue, each in a batch of its own.
type feed struct {
	t *testing.T
	c *Machine
	n uint64
}

func newFeed(t *testing.T) *feed {
	f := &feed{t: t, c: New(nil)}
	f.ok(Command{Op: OpInit, Cluster: fixedUUID(100), ID: fixedUUID(101), Nodes: []engine.NodeID{fixedNode(1), fixedNode(2), fixedNode(3)},
		Spec: &service.GroupSpec{Name: service.SystemGroup, Engine: "raft", Machine: MachineName, Replicas: 3}})
	for i := range 3 {
		f.register(i+1, false)
	}
	return f
}

func (f *feed) do(c Command, into any) error {
	f.t.Helper()
	f.n++
	results := make([]fsm.Result, 1)
	err := f.c.Apply(context.Background(), fsm.Batch{Entries: []fsm.Entry{{Index: f.n, Data: c.Encode()}}}, results)
	if err != nil {
		f.t.Fatal(err)
	}
	return ReadAnswer(service.Receipt{Value: results[0].Value, Err: results[0].Err}, into)
}

func (f *feed) ok(c Command) {
	f.t.Helper()
	if err := f.do(c, nil); err != nil {
		f.t.Fatalf("%s: %v", c.Op, err)
	}
}

func (f *feed) register(n int, takeover bool) {
	f.t.Helper()
	f.ok(Command{Op: OpRegister, Node: &Node{ID: fixedNode(n), Name: fmt.Sprintf("n%d", n)}, Takeover: takeover})
}

func (f *feed) create(name string, id, replicas int, candidates ...engine.NodeID) (service.GroupInfo, error) {
	f.t.Helper()
	var info service.GroupInfo
	err := f.do(Command{Op: OpCreate, ID: fixedUUID(id), Spec: &service.GroupSpec{Name: name, Replicas: replicas}, Nodes: candidates}, &info)
	return info, err
}

func allNodes(n int) (ids []engine.NodeID) {
	for i := range n {
		ids = append(ids, fixedNode(i+1))
	}
	return ids
}

// randomCommands returns one encoded random command, which is usually valid.
func randomCommands(r *rand.Rand) []byte {
	node := func() engine.NodeID { return fixedNode(1 + r.IntN(6)) }
	id := fixedUUID(10 + r.IntN(8))
	switch r.IntN(9) {
	case 0:
		return Command{Op: OpInit, Cluster: fixedUUID(100), ID: fixedUUID(101), Nodes: allNodes(3), Spec: &service.GroupSpec{Name: service.SystemGroup}}.Encode()
	case 1, 2:
		n := Node{ID: node(), Name: fmt.Sprintf("n%d", 1+r.IntN(6))}
		return Command{Op: OpRegister, Node: &n, Takeover: r.IntN(2) == 0}.Encode()
	case 3, 4:
		spec := service.GroupSpec{Name: fmt.Sprintf("g%d", r.IntN(6)), Replicas: 1 + r.IntN(3), Options: map[string]string{"b": "2", "a": "1"}}
		return Command{Op: OpCreate, ID: id, Spec: &spec, Nodes: allNodes(6)}.Encode()
	case 5:
		return Command{Op: OpPlace, ID: id, Target: node()}.Encode()
	case 6:
		return Command{Op: OpUnplace, ID: id, Target: node()}.Encode()
	case 7:
		return Command{Op: OpDestroy, ID: id}.Encode()
	}
	if r.IntN(2) == 0 {
		return Command{Op: OpCleaned, ID: id, Target: node()}.Encode()
	}
	return Command{Op: OpIncarnation, ID: id, Incarnation: uint32(r.IntN(4)), Nodes: []engine.NodeID{node()}}.Encode()
}

func TestCatalogueIsAMachine(t *testing.T) {
	fsmtest.Run(t, fsmtest.InProcess(func() fsm.Machine { return New(nil) }), fsmtest.Options{
		Command: randomCommands,
		Corpus:  [][]byte{nil, []byte("{}"), []byte("\x00\xff"), []byte(`{"v":2,"op":"init"}`), []byte(`{"v":1,"op":"what"}`), []byte(`{"v":1,"op":"create"}`)},
		Queries: [][]byte{nil},
	})
}

// The invariants listed at State hold after any commands.
func TestCatalogueKeepsItsInvariants(t *testing.T) {
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 1))
		s := &State{Format: Format}
		groups, tombstones := 0, 0
		for i := range 400 {
			_, _ = s.apply(randomCommands(r))
			if err := checkState(s); err != nil {
				t.Fatalf("seed %d, command %d: %v", seed, i, err)
			}
			groups, tombstones = max(groups, len(s.Groups)), max(tombstones, len(s.Destroyed))
		}
		if groups < 2 || tombstones < 1 {
			t.Fatalf("seed %d reached %d groups and %d tombstones only: the test tests nothing", seed, groups, tombstones)
		}
	}
}

func checkState(s *State) error {
	seen := map[string]bool{}
	for i, n := range s.Nodes {
		if i > 0 && s.Nodes[i-1].ID >= n.ID {
			return fmt.Errorf("nodes out of order at %d", i)
		}
		if seen["node "+n.Name] {
			return fmt.Errorf("two nodes called %s", n.Name)
		}
		seen["node "+n.Name] = true
	}
	for i, g := range s.Groups {
		if i > 0 && s.Groups[i-1].Name >= g.Name {
			return fmt.Errorf("groups out of order at %d", i)
		}
		if seen[g.ID.String()] {
			return fmt.Errorf("group id %s twice", g.ID)
		}
		seen[g.ID.String()] = true
		for _, f := range g.Founders {
			if !slices.Contains(g.Placed, f) {
				return fmt.Errorf("group %s: founder %s is not placed", g.Name, f)
			}
		}
		if len(g.Placed) == 0 {
			return fmt.Errorf("group %s is placed nowhere", g.Name)
		}
	}
	for _, t := range s.Destroyed {
		if seen[t.ID.String()] {
			return fmt.Errorf("group %s is there and destroyed", t.ID)
		}
	}
	return nil
}

func TestGroupsArePlacedWhereFewestReplicasAre(t *testing.T) {
	f := newFeed(t)
	for i := 4; i <= 5; i++ {
		f.register(i, false)
	}
	// Nodes 1 to 3 already have a replica of the system group. So nodes 4 and 5 are
	// chosen first, then the node with the lowest id.
	g, err := f.create("one", 11, 3, allNodes(5)...)
	if err != nil || !slices.Equal(g.Placed, []engine.NodeID{fixedNode(1), fixedNode(4), fixedNode(5)}) {
		t.Fatalf("placed on %v: %v", g.Placed, err)
	}
	g, err = f.create("two", 12, 3, allNodes(5)...)
	if err != nil || !slices.Equal(g.Placed, []engine.NodeID{fixedNode(2), fixedNode(3), fixedNode(4)}) {
		t.Fatalf("placed on %v: %v", g.Placed, err)
	}
	// A node that is not a candidate gets no replica. Nodes that gossip counts as gone
	// are not candidates.
	g, err = f.create("three", 13, 2, fixedNode(1), fixedNode(2))
	if err != nil || !slices.Equal(g.Placed, []engine.NodeID{fixedNode(1), fixedNode(2)}) {
		t.Fatalf("placed on %v: %v", g.Placed, err)
	}
	if _, err = f.create("four", 14, 7, allNodes(5)...); !errors.Is(err, engine.ErrInvalid) || !strings.Contains(err.Error(), "7 replicas and the cluster has 5") {
		t.Fatalf("more replicas than nodes: %v", err)
	}
}

func TestCreateIsIdempotentAndNamesTheDifference(t *testing.T) {
	f := newFeed(t)
	first, err := f.create("orders", 11, 3, allNodes(3)...)
	if err != nil {
		t.Fatal(err)
	}
	again, err := f.create("orders", 12, 3, allNodes(3)...) // a second node creates the same group, with an id of its own
	if err != nil || again.ID != first.ID {
		t.Fatalf("the same group got id %s, then %s: %v", first.ID, again.ID, err)
	}
	_, err = f.create("orders", 13, 1, allNodes(3)...)
	if !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), "replicas is 3 in the catalogue and 1 in the configuration") {
		t.Fatalf("another number of replicas: %v", err)
	}
}

func TestDefaultResultLimitFitsTheLargestCommand(t *testing.T) {
	for _, c := range []struct{ given, want service.Limits }{
		{service.Limits{}, service.Limits{CommandBytes: 1 << 20, ResultBytes: 1 << 20}},
		{service.Limits{CommandBytes: 2 << 20}, service.Limits{CommandBytes: 2 << 20, ResultBytes: 2 << 20}},
		{service.Limits{CommandBytes: 1000}, service.Limits{CommandBytes: 1000, ResultBytes: 1 << 20}},
		{service.Limits{CommandBytes: 2 << 20, ResultBytes: 5}, service.Limits{CommandBytes: 2 << 20, ResultBytes: 5}},
	} {
		if got := (service.GroupSpec{Limits: c.given}).WithDefaults().Limits; got != c.want.WithDefaults() {
			t.Errorf("%+v became %+v", c.given, got)
		}
	}
}

func TestDiffersNamesBothValues(t *testing.T) {
	base := service.GroupSpec{Name: "g", Engine: "raft", Machine: "builtin:kv", Replicas: 3, Options: map[string]string{"log_store": "wal"}}
	if err := CheckSame(base, service.GroupSpec{Name: "g", Options: map[string]string{"log_store": "wal"}}); err != nil {
		t.Fatalf("an omitted setting must equal the default: %v", err)
	}
	for name, c := range map[string]struct {
		change func(*service.GroupSpec)
		want   string
	}{
		"engine":     {func(s *service.GroupSpec) { s.Engine = "vsr" }, `engine is "raft" in the catalogue and "vsr" in the configuration`},
		"machine":    {func(s *service.GroupSpec) { s.Machine = "plugin:x" }, `machine is "builtin:kv" in the catalogue and "plugin:x" in`},
		"durability": {func(s *service.GroupSpec) { s.Durability = "memory" }, `durability is "disk" in the catalogue and "memory" in`},
		"option":     {func(s *service.GroupSpec) { s.Options = map[string]string{"log_store": "boltdb"} }, `option log_store is "wal" in the catalogue and "boltdb" in`},
		"new option": {func(s *service.GroupSpec) { s.Options = map[string]string{"log_store": "wal", "z": "1"} }, `option z is not set in the catalogue and "1" in`},
		"limit":      {func(s *service.GroupSpec) { s.Limits.SessionWindow = 7 }, "limits is"},
	} {
		t.Run(name, func(t *testing.T) {
			want := base
			c.change(&want)
			if err := CheckSame(base, want); !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), c.want) {
				t.Fatalf("%v", err)
			}
		})
	}
}

func TestTwoNodesCannotHaveOneName(t *testing.T) {
	f := newFeed(t)
	other := Node{ID: fixedNode(9), Name: "n2"}
	err := f.do(Command{Op: OpRegister, Node: &other}, nil)
	if !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), string(fixedNode(2))) {
		t.Fatalf("a second n2: %v", err)
	}
	f.ok(Command{Op: OpRegister, Node: &other, Takeover: true})
	s := f.c.state.Load()
	if n := s.NodeNamed("n2"); n == nil || n.ID != other.ID {
		t.Fatalf("n2 is %v", n)
	}
	// The old node remains a member of the system group, under another name.
	if old := s.Node(fixedNode(2)); old == nil || old.Former != "n2" || old.Name == "n2" {
		t.Fatalf("the former n2 is %+v", old)
	}
	// The old node is removed from the catalogue together with its last replica.
	f.ok(Command{Op: OpPlace, ID: fixedUUID(101), Target: other.ID})
	f.ok(Command{Op: OpUnplace, ID: fixedUUID(101), Target: fixedNode(2)})
	if old := f.c.state.Load().Node(fixedNode(2)); old != nil {
		t.Fatalf("the former n2 is still %+v", old)
	}
}

func TestOnlyFoundersMayBootstrap(t *testing.T) {
	f := newFeed(t)
	f.register(4, false)
	g, err := f.create("g", 11, 3, allNodes(3)...)
	if err != nil {
		t.Fatal(err)
	}
	founders := func() []engine.NodeID { return f.c.state.Load().group(g.ID).Founders }
	if !slices.Equal(founders(), allNodes(3)) {
		t.Fatalf("founders %v", founders())
	}
	f.ok(Command{Op: OpPlace, ID: g.ID, Target: fixedNode(4)})
	f.ok(Command{Op: OpUnplace, ID: g.ID, Target: fixedNode(3)})
	f.ok(Command{Op: OpPlace, ID: g.ID, Target: fixedNode(3)}) // the node returns with an empty disk
	if !slices.Equal(founders(), allNodes(2)) {
		t.Fatalf("founders %v", founders())
	}
	f.ok(Command{Op: OpIncarnation, ID: g.ID, Incarnation: incarnationStep, Nodes: allNodes(1)})
	if len(founders()) != 0 {
		t.Fatalf("founders %v after a recovery", founders())
	}
}

func TestDestroyLeavesATombstoneUntilAllHaveCleaned(t *testing.T) {
	f := newFeed(t)
	g, err := f.create("g", 11, 3, allNodes(3)...)
	if err != nil {
		t.Fatal(err)
	}
	destroy := Command{Op: OpDestroy, ID: g.ID}
	f.ok(destroy)
	f.ok(destroy) // commands may arrive twice
	again, err := f.create("g", 12, 3, allNodes(3)...)
	if err != nil || again.ID == g.ID {
		t.Fatalf("created anew: %v, %v", again, err)
	}
	for i := range 3 {
		if f.c.state.Load().Tombstone(g.ID) == nil {
			t.Fatalf("the tombstone is gone after %d of 3", i)
		}
		f.ok(Command{Op: OpCleaned, ID: g.ID, Target: fixedNode(i + 1)})
	}
	if f.c.state.Load().Tombstone(g.ID) != nil {
		t.Fatal("the tombstone stays for ever")
	}
	if err := f.do(Command{Op: OpDestroy, ID: fixedUUID(101)}, nil); !errors.Is(err, engine.ErrDenied) {
		t.Fatalf("destroying the system group: %v", err)
	}
}

// TestTooManyTombstones: more groups were destroyed than the catalogue remembers. For a group
// that it does not have, it must still tell whether the group may have been destroyed.
func TestTooManyTombstones(t *testing.T) {
	for _, l := range []int{1, level.CreatedNumbers} {
		s := &State{Format: Format, Cluster: fixedUUID(1), Level: l, Number: 100, Groups: []Group{{GroupInfo: service.GroupInfo{ID: engine.UUID{1}}}}}
		for i := range tombstonesMax {
			s.Destroyed = append(s.Destroyed, tombstone{ID: fixedUUID(10 + i), Nodes: allNodes(1), Created: uint64(10 + i)})
		}
		if s.MayBeDestroyed(10) {
			t.Errorf("level %d: no tombstone was dropped yet", l)
		}
		if err := s.destroy(Command{ID: engine.UUID{1}}); err != nil || len(s.Destroyed) != tombstonesMax {
			t.Errorf("level %d: %d tombstones, %v", l, len(s.Destroyed), err)
		}
		if want := l > 1; s.MayBeDestroyed(10) != want || s.MayBeDestroyed(0) != want || s.MayBeDestroyed(11) {
			t.Errorf("level %d: the catalogue remembers destroyed groups up to number %d", l, s.Forgotten)
		}
	}
}

func TestARefusedCommandChangesNothing(t *testing.T) {
	f := newFeed(t)
	before, _ := json.Marshal(f.c.state.Load())
	for _, c := range []Command{
		{Op: OpInit, Cluster: fixedUUID(77), ID: fixedUUID(1), Nodes: allNodes(1), Spec: &service.GroupSpec{Name: "x"}},
		{Op: OpCreate, ID: fixedUUID(11), Spec: &service.GroupSpec{Name: "../x"}, Nodes: allNodes(3)},
		{Op: OpCreate, ID: fixedUUID(11), Spec: &service.GroupSpec{Name: service.SystemGroup}, Nodes: allNodes(3)},
		{Op: OpCreate, ID: fixedUUID(11), Spec: &service.GroupSpec{Name: "g", Durability: "tape"}, Nodes: allNodes(3)},
		{Op: OpCreate, ID: fixedUUID(11), Spec: &service.GroupSpec{Name: "g", Limits: service.Limits{CommandBytes: -1}}, Nodes: allNodes(3)},
		{Op: OpCreate, ID: fixedUUID(11), Spec: &service.GroupSpec{Name: "g", Nodes: []engine.NodeID{"nobody"}}},
		{Op: OpPlace, ID: fixedUUID(101), Target: "nobody"},
		{Op: OpUnplace, ID: fixedUUID(55), Target: fixedNode(1)},
		{Op: OpRegister, Node: &Node{ID: "x", Name: "n9"}},
		{Op: OpRegister, Node: &Node{ID: fixedNode(9), Name: "n 9"}},
		{Op: OpIncarnation, ID: fixedUUID(101), Incarnation: 1},
	} {
		err := f.do(c, nil)
		if err == nil || engine.HappenedOf(err) != engine.No {
			t.Errorf("%+v: %v", c, err)
		}
		f.c.state.Load().Number = 4 // Number also counts refused commands: reset it to the 4 commands of newFeed
		if after, _ := json.Marshal(f.c.state.Load()); string(after) != string(before) {
			t.Errorf("%+v changed the state:\n%s\n%s", c, before, after)
		}
	}
}

func TestACatalogueOfAnotherFormatIsRefused(t *testing.T) {
	c := New(nil)
	err := c.Restore(context.Background(), fsm.SnapshotInfo{}, strings.NewReader(`{"format":2}`))
	if err == nil || !strings.Contains(err.Error(), "format 2") {
		t.Fatalf("%v", err)
	}
	if err := c.Restore(context.Background(), fsm.SnapshotInfo{}, strings.NewReader(`{"format":`)); err == nil {
		t.Fatal("half a snapshot was accepted")
	}
}

func TestClusterIDDependsOnlyOnTheSetOfNodes(t *testing.T) {
	a, b, c := fixedNode(1), fixedNode(2), fixedNode(3)
	if ClusterID([]engine.NodeID{a, b, c}) != ClusterID([]engine.NodeID{c, a, b, a}) {
		t.Fatal("the id depends on the order or on repeated nodes")
	}
	if ClusterID([]engine.NodeID{a, b, c}) == ClusterID([]engine.NodeID{a, b}) {
		t.Fatal("two sets of nodes have the same id")
	}
}

func TestNextIncarnation(t *testing.T) {
	ab, ac := NextIncarnation(0, allNodes(2)), NextIncarnation(0, []engine.NodeID{fixedNode(1), fixedNode(3)})
	if ab == ac || ab < incarnationStep || NextIncarnation(ab, allNodes(2)) <= ab {
		t.Fatalf("%d, %d, %d", ab, ac, NextIncarnation(ab, allNodes(2)))
	}
}

func FuzzCatalogueCommand(f *testing.F) {
	f.Add([]byte(`{"v":1,"op":"register","node":{"id":"x","name":"n"}}`))
	f.Add(Command{Op: OpCreate, ID: fixedUUID(1), Spec: &service.GroupSpec{Name: "g"}, Nodes: allNodes(3)}.Encode())
	f.Add(Command{Op: OpInit, Cluster: fixedUUID(1), ID: fixedUUID(2), Spec: &service.GroupSpec{Name: service.SystemGroup}, Nodes: allNodes(3)}.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		s := &State{Format: Format}
		for i := range 3 {
			_ = s.register(Command{Node: &Node{ID: fixedNode(i + 1), Name: "n" + strings.Repeat("x", i)}})
		}
		before := len(s.Nodes)
		_, _ = s.apply(b)
		if err := checkState(s); err != nil {
			t.Fatal(err)
		}
		if len(s.Nodes) < before {
			t.Fatal("a node was lost")
		}
	})
}

package catalogue

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
)

func TestRaise(t *testing.T) {
	empty := &feed{t: t, c: New(nil)}
	if err := empty.do(Command{Op: OpRaise, Level: level.Max}, nil); err == nil {
		t.Fatal("a catalogue without a cluster was raised")
	}
	f := newFeed(t) // nodes 1 to 3 hold the system group
	f.register(4, false)
	ready := func(nodes ...int) Command {
		c := Command{Op: OpRaise, Level: level.Max}
		for _, n := range nodes {
			c.Nodes = append(c.Nodes, fixedNode(n))
		}
		return c
	}
	if err := f.do(ready(1, 2, 4), nil); err == nil || f.c.state.Load().FeatureLevel() != 1 {
		t.Fatalf("raised although node 3 has a replica and is not ready: %v", err)
	}
	f.ok(ready(1, 2, 3))
	s := f.c.state.Load()
	if s.FeatureLevel() != level.Max || s.Node(fixedNode(4)) != nil || len(s.Nodes) != 3 {
		t.Fatalf("the state is %+v", s)
	}

	again := Command{Op: OpRegister, Node: &Node{ID: fixedNode(4), Name: "n4", Version: "0.0.9"}}
	err := f.do(again, nil)
	if engine.AsError(err).Code != engine.CodeConflict || !strings.Contains(err.Error(), "0.0.9") || !strings.Contains(err.Error(), "newer release") {
		t.Fatalf("a node of an earlier release: %v", err)
	}
	again.Level = level.Max
	f.ok(again)

	var g service.GroupInfo
	if err := f.do(Command{Op: OpCreate, ID: fixedUUID(7), Spec: &service.GroupSpec{Name: "new", Engine: "raft", Machine: "builtin:kv", Replicas: 1},
		Nodes: []engine.NodeID{fixedNode(1)}}, &g); err != nil || g.Level != level.Max {
		t.Fatalf("a group created now has level %d, %v", g.Level, err)
	}
}

// TestRaiseWaitsForFounders: a founder has a replica of the system group from the start,
// and may be registered much later. Until then the cluster's feature level must not rise.
func TestRaiseWaitsForFounders(t *testing.T) {
	f := newFeed(t)
	f.c.state.Load().Nodes = slices.Clone(f.c.state.Load().Nodes[:2])
	c := Command{Op: OpRaise, Level: level.Max, Nodes: []engine.NodeID{fixedNode(1), fixedNode(2)}}
	if err := f.do(c, nil); err == nil || !slices.Equal(f.c.state.Load().Unregistered(), []engine.NodeID{fixedNode(3)}) {
		t.Fatalf("raised without node 3: %v", err)
	}
}

// TestRefusedCommandIsNotPublished: a node of an earlier release tries to register after
// each published state. If a refusal published a state, the node would try again without a
// pause.
func TestRefusedCommandIsNotPublished(t *testing.T) {
	f := newFeed(t)
	published := 0
	f.c.publish = func(*State) { published++ }
	f.ok(Command{Op: OpRaise, Level: level.Max, Nodes: []engine.NodeID{fixedNode(1), fixedNode(2), fixedNode(3)}})
	if err := f.do(Command{Op: OpRegister, Node: &Node{ID: fixedNode(4), Name: "n4"}}, nil); err == nil || published != 1 {
		t.Fatalf("%v; %d states published, expected that of the raised level", err, published)
	}
}

// TestRestoreKeepsTheLevel restores a backup from before the feature level rose. If the
// restore lowered the level, nodes of earlier releases could join again, and could not
// read the data of the other nodes.
func TestRestoreKeepsTheLevel(t *testing.T) {
	f := newFeed(t) // nodes 1 to 3 hold the system group
	f.register(4, false)
	backup, err := f.c.Query(t.Context(), fsm.Query{})
	if err != nil {
		t.Fatal(err)
	}
	c := New(nil)
	c.KeepLevel(level.Max)
	if err := c.Restore(t.Context(), fsm.SnapshotInfo{}, bytes.NewReader(backup)); err != nil {
		t.Fatal(err)
	}
	if s := c.state.Load(); s.FeatureLevel() != level.Max || len(s.Nodes) != 3 {
		t.Fatalf("level %d, nodes %v: node 4 must register again", s.FeatureLevel(), s.Nodes)
	}
}

// TestStateOfALaterLevelStopsTheMachine: if the catalogue has a higher feature level than
// this release knows, the machine stops. It could otherwise change the catalogue wrongly.
func TestStateOfALaterLevelStopsTheMachine(t *testing.T) {
	f := newFeed(t)
	c := Command{Op: OpRaise, Level: level.Max + 1, Nodes: []engine.NodeID{fixedNode(1), fixedNode(2), fixedNode(3)}}
	err := f.c.Apply(t.Context(), fsm.Batch{Entries: []fsm.Entry{{Index: f.n + 1, Data: c.Encode()}}}, make([]fsm.Result, 1))
	if err == nil || f.c.state.Load().FeatureLevel() != 1 {
		t.Fatalf("a later level was accepted: %v", err)
	}
	if _, err := Decode([]byte(`{"format": 1, "level": 99}`)); err == nil {
		t.Fatal("a state of a later level was read")
	}
}

// TestFullClusterKeepsNames: a full cluster refuses a new node that wants to take over another
// node's name. The other node must keep its name from level.FullKeepsNames on. At level 1 it loses
// the name, as in the first release, because replicas of both releases must have the same state.
func TestFullClusterKeepsNames(t *testing.T) {
	for l := level.Min; l <= level.Max; l++ {
		f := newFeed(t) // nodes 1 to 3 hold the system group
		s := f.c.state.Load()
		s.Level = l
		for i := len(s.Nodes); i < nodesMax; i++ {
			s.addNode(Node{ID: engine.NodeID(fmt.Sprintf("filler-%04d", i)), Name: fmt.Sprintf("f%d", i)})
		}
		takeover := func(name string) error {
			return f.do(Command{Op: OpRegister, Node: &Node{ID: fixedNode(9), Name: name}, Takeover: true, Level: l}, nil)
		}
		if err := takeover("n1"); engine.AsError(err).Code != engine.CodeTooLarge {
			t.Fatalf("level %d: %v", l, err)
		}
		if kept := f.c.state.Load().NodeNamed("n1") != nil; kept != (l >= level.FullKeepsNames) {
			t.Errorf("level %d: the node has kept its name: %v", l, kept)
		}
		if err := takeover("f5"); err != nil {
			t.Errorf("level %d: the other node has no replicas, so its place is free: %v", l, err)
		}
	}
}

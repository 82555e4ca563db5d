package catalogue

import (
	"slices"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func TestReplicasAreSpreadOverZones(t *testing.T) {
	f := newFeed(t)
	zones := []string{"a", "a", "a", "b", "b", "c"}
	var all []engine.NodeID
	for i, zone := range zones {
		id := fixedNode(i + 1)
		all = append(all, id)
		f.ok(Command{Op: OpRegister, Node: &Node{ID: id, Name: "n" + string(rune('1'+i)), Version: "1", Zone: zone}})
	}
	zonesOf := func(ids []engine.NodeID) (out []string) {
		for _, id := range ids {
			out = append(out, f.c.state.Load().Node(id).Zone)
		}
		slices.Sort(out)
		return out
	}
	for i, want := range map[int][]string{1: {"a"}, 3: {"a", "b", "c"}, 5: {"a", "a", "b", "b", "c"}} {
		var g service.GroupInfo
		spec := service.GroupSpec{Name: "g" + string(rune('0'+i)), Engine: "raft", Machine: "builtin:kv", Replicas: i}
		if err := f.do(Command{Op: OpCreate, ID: fixedUUID(i), Spec: &spec, Nodes: all}, &g); err != nil {
			t.Fatal(err)
		}
		if got := zonesOf(g.Placed); i > 1 && !slices.Equal(got, want) {
			t.Errorf("%d replicas are in the zones %v, expected %v", i, got, want)
		}
	}
	s := f.c.state.Load()
	g := s.groupNamed("g3")
	from := g.Placed[slices.IndexFunc(g.Placed, func(id engine.NodeID) bool { return s.Node(id).Zone == "b" })]
	if to := s.Spare(g, from, all); s.Node(to).Zone != "b" {
		t.Errorf("the replica in zone b would move to zone %s", s.Node(to).Zone)
	}
}

package catalogue

import (
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
)

func (f *feed) expiry(node int) Command {
	c, _ := f.c.state.Load().Expiry(fixedNode(node))
	return c
}

func TestExpiredNodeMayReturnUntilItIsDrained(t *testing.T) {
	f, id := movesFeed(t, level.NodeExpiry), fixedNode(5)
	register := Command{Op: OpRegister, Node: &Node{ID: id, Name: "n5"}, Level: level.Max}
	f.ok(targetCommand(OpPlace, 5, false))
	f.ok(Command{Op: OpDestroy, ID: fixedUUID(1)})
	first, second := f.expiry(5), f.expiry(4)
	f.ok(first)
	f.ok(first)
	if s := f.c.state.Load(); s.Node(id) != nil || len(s.Expired) != 1 || len(s.Destroyed[0].Nodes) != 4 {
		t.Fatalf("the node must go, and its tombstone stay: %s", stored(s))
	}
	if err := f.do(second, nil); !errors.Is(err, engine.ErrConflict) {
		t.Errorf("two nodes expire by one look at the cluster: %v", err)
	}
	if f.ok(register); f.c.state.Load().HasExpired(id) {
		t.Error("a registered node counts as expired")
	}

	f.ok(f.expiry(5))
	f.ok(targetCommand(OpForget, 5, false))
	f.ok(targetCommand(OpDrain, 4, false))
	f.ok(f.expiry(4))
	if s := f.c.state.Load(); len(s.Departed) != 2 || len(s.Expired) != 0 {
		t.Errorf("a drain must ban a node, before or after its expiry: %s", stored(s))
	}
}

func TestNodesThatDoNotExpire(t *testing.T) {
	id := fixedNode(5)
	for name, change := range map[string]func(*State){
		"below the level":      func(s *State) { s.Level-- },
		"with a replica":       func(s *State) { s.Groups[0].Placed = allNodes(5) },
		"between two replicas": func(s *State) { s.Groups[0].Move = &Move{From: id, To: id, Cleared: true} },
		"the last of its zone": func(s *State) { s.Node(id).Zone = "z" },
		"out":                  func(s *State) { s.setSites(nil, []string{""}) },
	} {
		f := movesFeed(t, level.NodeExpiry)
		c, s := f.expiry(5), f.c.state.Load().clone()
		change(s)
		before := stored(s)
		_, allowed := s.Expiry(id)
		if _, err := s.apply(c.Encode()); allowed || err == nil || stored(s) != before {
			t.Errorf("%s: allowed %t, %v", name, allowed, err)
		}
	}
}

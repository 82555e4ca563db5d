package catalogue

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
)

// raised returns a catalogue that was founded at level 1 on the nodes 1 to 3, and has reached a level. Node 4 is free.
func raised(t *testing.T, to int) (f *feed, system func() *Group) {
	f = newFeed(t)
	f.register(4, false)
	f.ok(Command{Op: OpRaise, Level: to, Nodes: []engine.NodeID{fixedNode(1), fixedNode(2), fixedNode(3), fixedNode(4)}})
	return f, func() *Group { return &f.c.state.Load().Groups[0] }
}

func TestNothingOfRebalancingIsStoredBelowItsLevel(t *testing.T) {
	f, system := raised(t, level.Rebalancing-1)
	id := system().ID
	for _, c := range []Command{{Op: OpTie, ID: id, Tie: Tied}, {Op: OpAutoMoves}} {
		if err := f.do(c, nil); err == nil {
			t.Errorf("%s was executed", c.Op)
		}
	}
	f.ok(Command{Op: OpRegister, Node: &Node{ID: fixedNode(4), Name: "n4", SmallSystem: true}, Level: level.Max})
	f.ok(Command{Op: OpVote, ID: id, Target: fixedNode(1), Cancel: true})
	f.ok(Command{Op: OpUnplace, ID: id, Target: fixedNode(1), Tie: Tied})
	m := Move{ID: fixedUUID(9), From: fixedNode(2), To: fixedNode(4), Second: fixedNode(1), Planned: true, Auto: true, Ties: true}
	f.ok(Command{Op: OpMove, ID: id, Move: &m, Nodes: system().Placed})
	stored, _ := json.Marshal(f.c.state.Load())
	for _, field := range []string{"tie", "ties", "second", "planned", "auto", "auto_moves", "small_system"} {
		if strings.Contains(string(stored), `"`+field+`"`) {
			t.Errorf("the state has the field %s", field)
		}
	}
}

func TestAPlannedMoveCannotOvertakeAnOperator(t *testing.T) {
	f, system := raised(t, level.Rebalancing)
	begin := func(auto bool) error {
		m := Move{ID: fixedUUID(9), From: fixedNode(1), To: fixedNode(4), Vote: true, Planned: true, Auto: auto}
		return f.do(Command{Op: OpMove, ID: system().ID, Move: &m, Nodes: system().Placed}, nil)
	}
	if begin(true) == nil {
		t.Fatal("an automatic move has begun in a cluster that was upgraded")
	}
	f.ok(Command{Op: OpAutoMoves})
	f.ok(Command{Op: OpVote, ID: system().ID, Target: fixedNode(2), Cancel: true})
	if begin(false) == nil {
		t.Fatal("a planned move has begun after a demotion")
	}
	f.ok(Command{Op: OpTie, ID: system().ID, Tie: Untied})
	f.ok(Command{Op: OpVote, ID: system().ID, Target: fixedNode(2), Cancel: true}) // a repeat
	if err := begin(true); err != nil {
		t.Fatal(err)
	}
}

func TestGivingALostVoteBackTiesNothing(t *testing.T) {
	f, system := raised(t, level.Rebalancing)
	id := system().ID
	f.ok(Command{Op: OpIncarnation, ID: id, Incarnation: 1, Nodes: []engine.NodeID{fixedNode(1), fixedNode(2)}})
	for _, node := range []int{3, 4} {
		m := Move{ID: fixedUUID(8), To: fixedNode(node)}
		f.ok(Command{Op: OpMove, ID: id, Move: &m, Nodes: system().Placed})
		f.ok(Command{Op: OpStage, ID: id, Move: &m, Stage: Finished})
		f.ok(Command{Op: OpVote, ID: id, Target: m.To})
		if tied := system().IsTied(); tied != (node == 4) {
			t.Errorf("with %d voters, tied is %v", node, tied)
		}
	}
}

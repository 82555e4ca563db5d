package plan

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// world is a real catalogue, and a group whose leader takes a change only for its present members.
type world struct {
	t       *testing.T
	machine *catalogue.Machine
	state   *catalogue.State
	members []byte // a picture without the replicas that are only placed
	changes int
}

func newWorld(t *testing.T) *world {
	w, g := &world{t: t, members: []byte("vvv...")}, draw("Lvv")
	w.machine = catalogue.New(func(s *catalogue.State) { w.state = s })
	g.State.Groups = []catalogue.Group{*g.Group}
	b, _ := json.Marshal(g.State)
	if err := w.machine.Restore(t.Context(), fsm.SnapshotInfo{}, bytes.NewReader(b)); err != nil {
		t.Fatal(err)
	}
	return w
}

// tell ignores refusals, as a worker does that looks again.
func (w *world) tell(c catalogue.Command) {
	if err := w.machine.Apply(w.t.Context(), fsm.Batch{Entries: []fsm.Entry{{Data: c.Encode()}}}, make([]fsm.Result, 1)); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) look() Group {
	picture := slices.Clone(w.members)
	picture[bytes.IndexByte(picture, 'v')] = 'L'
	for _, id := range w.state.Groups[0].Placed {
		if i := id[0] - 'a'; picture[i] == '.' {
			picture[i] = 'p'
		}
	}
	g := draw(string(picture))
	g.State, g.Group = w.state, &w.state.Groups[0]
	return g
}

// decide returns what a worker does about its view of this moment. It may do that much later.
func (w *world) decide(from engine.NodeID, id engine.UUID) func() {
	g, seen := w.look(), w.changes
	if g.Move == nil {
		m, _ := g.Evacuate(from, ids("abcdef"), false)
		if m == nil {
			return func() {}
		}
		m.ID = id
		return func() { w.tell(catalogue.Command{Op: catalogue.OpMove, Move: m, Nodes: g.Placed}) }
	}
	step := g.Next(g.Move, Attempt{})
	return func() {
		switch c := step.Change; {
		case step.Stage != "":
			w.tell(catalogue.Command{Op: catalogue.OpStage, Move: &move{ID: g.Move.ID, Vote: g.isVoter(g.Move.To)}, Stage: step.Stage})
		case c.Node != "" && seen == w.changes:
			w.members[c.Node[0]-'a'] = map[engine.ChangeOp]byte{engine.AddLearner: 'l', engine.Promote: 'v', engine.Remove: '.'}[c.Op]
			w.changes++
		}
	}
}

// Three workers each take replicas off random nodes, and act on views that are out of date.
func TestMovesAtOnceNeverCostAVoter(t *testing.T) {
	for seed := range uint64(50) {
		w, r := newWorld(t), rand.New(rand.NewPCG(seed, 0))
		var pending [3]func()
		for i := range 200 {
			worker := r.IntN(len(pending))
			if pending[worker] != nil {
				pending[worker]()
			}
			pending[worker] = w.decide(ids("abcdef")[r.IntN(6)], engine.UUID{1, byte(i)})
			g := w.look()
			voters, wanted := g.Status.Health.Voters, g.State.WantedVoters(g.Group, g.Status.Membership)
			if voters < 3 || wanted != 3 || len(g.Status.Replicas) != len(g.Placed) || g.Move == nil && (voters != 3 || len(g.Placed) != 3) {
				t.Fatalf("seed %d, turn %d: members %s, placed on %v, %d voters wanted, move %+v", seed, i, w.members, g.Placed, wanted, g.Move)
			}
		}
		if w.changes < 9 {
			t.Fatalf("seed %d: only %d changes, so the moves are stuck", seed, w.changes)
		}
	}
}

package catalogue

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
)

// movesFeed has five nodes at a feature level, and the group 1 on the first three.
func movesFeed(t *testing.T, at int) *feed {
	f := newFeed(t)
	f.register(4, false)
	f.register(5, false)
	f.ok(Command{Op: OpRaise, Level: at, Nodes: allNodes(5)})
	if _, err := f.create("g", 1, 3, allNodes(3)...); err != nil {
		t.Fatal(err)
	}
	return f
}

// moveCommand begins the move 50 of group 1. The node 0 is none.
func moveCommand(from, to int) Command {
	nodes := append([]engine.NodeID{""}, allNodes(9)...)
	return Command{Op: OpMove, ID: fixedUUID(1), Nodes: allNodes(3), Move: &Move{ID: fixedUUID(50), From: nodes[from], To: nodes[to]}}
}

func stageCommand(stage Stage, votes bool) Command {
	return Command{Op: OpStage, ID: fixedUUID(1), Stage: stage, Move: &Move{ID: fixedUUID(50), Vote: votes}}
}

func targetCommand(op Op, node int, cancel bool) Command {
	return Command{Op: op, ID: fixedUUID(1), Target: fixedNode(node), Cancel: cancel}
}

// stored is a state's JSON without the number of the last command.
func stored(s *State) string {
	c := *s
	c.Number = 0
	b, _ := json.Marshal(c)
	return string(b)
}

// outline lists the replicas of group 1, with an "l" for a learner.
func outline(s *State) (text string) {
	g := s.group(fixedUUID(1))
	for _, id := range g.Placed {
		if text += s.NameOf(id); slices.Contains(g.Learners, id) {
			text += "l"
		}
		text += " "
	}
	if g.Move != nil {
		text += "moving "
	}
	return text + fmt.Sprint("wants ", s.WantedVoters(g, engine.Membership{}))
}

func TestMovesAndVotes(t *testing.T) {
	type commands = []Command
	begin, inPlace, cleared := moveCommand(3, 4), moveCommand(3, 3), stageCommand(Cleared, false)
	finished, abandoned, stranger := stageCommand(Finished, true), stageCommand(Abandoned, false), stageCommand(Finished, true)
	stranger.Move.ID = fixedUUID(51)
	recovered := Command{Op: OpIncarnation, ID: fixedUUID(1), Incarnation: 1, Nodes: allNodes(1)}
	for name, x := range map[string]struct {
		commands commands
		want     string
	}{
		"begun":                 {commands{begin}, "n1 n2 n3 n4l moving wants 3"},
		"finished":              {commands{begin, finished}, "n1 n2 n4 wants 3"},
		"undone":                {commands{begin, stageCommand(Back, false), abandoned}, "n1 n2 n3 wants 3"},
		"undone too late":       {commands{begin, finished, abandoned}, "n1 n2 n4 wants 3"},
		"stage of another move": {commands{begin, stranger}, "n1 n2 n3 n4l moving wants 3"},
		"new replica removed":   {commands{begin, targetCommand(OpUnplace, 4, false)}, "n1 n2 n3 wants 3"},
		"learner added":         {commands{moveCommand(0, 4), stageCommand(Finished, false)}, "n1 n2 n3 n4l wants 3"},
		"shrunk":                {commands{moveCommand(3, 0), stageCommand(Finished, false)}, "n1 n2 wants 2"},
		"cleared":               {commands{inPlace, cleared}, "n1 n2 moving wants 3"},
		"cleared too late":      {commands{inPlace, cleared, stageCommand(Refilled, false), cleared, finished}, "n1 n2 n3 wants 3"},
		"cleared and undone":    {commands{inPlace, cleared, abandoned}, "n1 n2 n3 wants 3"},
		"demoted":               {commands{targetCommand(OpVote, 3, true)}, "n1 n2 n3l wants 2"},
		"promoted":              {commands{targetCommand(OpVote, 3, true), targetCommand(OpVote, 3, false)}, "n1 n2 n3 wants 3"},
		"stranger demoted":      {commands{targetCommand(OpVote, 5, true)}, "n1 n2 n3 wants 3"},
		"recovered":             {commands{begin, recovered}, "n1 wants 3"},
	} {
		f := movesFeed(t, level.Moves)
		for i, c := range x.commands {
			earlier := f.c.state.Load()
			before := stored(earlier)
			f.ok(c)
			once := stored(f.c.state.Load())
			if f.ok(c); stored(f.c.state.Load()) != once || stored(earlier) != before {
				t.Errorf("%s: command %d is not idempotent, or has modified an earlier state", name, i)
			}
		}
		if got := outline(f.c.state.Load()); got != x.want {
			t.Errorf("%s: %q, expected %q", name, got, x.want)
		}
	}
}

func TestRefusedMoveChangesNothing(t *testing.T) {
	second := moveCommand(2, 4)
	second.Move.ID, second.Nodes = fixedUUID(51), allNodes(4)
	for name, x := range map[string]struct {
		level   int
		first   Command
		refused Command
		want    error
	}{
		"second move":       {level.Moves, moveCommand(3, 4), second, engine.ErrChangeInProgress},
		"stale view":        {level.Moves, targetCommand(OpPlace, 5, false), moveCommand(3, 4), engine.ErrChangeInProgress},
		"to a drained node": {level.Moves, targetCommand(OpDrain, 4, false), moveCommand(3, 4), engine.ErrConflict},
		"to a stranger":     {level.Moves, Command{}, moveCommand(3, 9), engine.ErrNoSuchNode},
		"no node":           {level.Moves, Command{}, moveCommand(0, 0), engine.ErrInvalid},
		"no move":           {level.Moves, Command{}, targetCommand(OpMove, 4, false), engine.ErrInvalid},
		"unknown stage":     {level.Moves, moveCommand(3, 4), stageCommand("other", false), engine.ErrInvalid},
		"move too early":    {level.Moves - 1, Command{}, moveCommand(3, 4), engine.ErrInvalid},
		"stage too early":   {level.Moves - 1, Command{}, stageCommand(Finished, true), engine.ErrInvalid},
		"vote too early":    {level.Moves - 1, Command{}, targetCommand(OpVote, 3, true), engine.ErrInvalid},
	} {
		f := movesFeed(t, x.level)
		if x.first.Op != "" {
			f.ok(x.first)
		}
		before := stored(f.c.state.Load())
		if err := f.do(x.refused, nil); !errors.Is(err, x.want) || stored(f.c.state.Load()) != before {
			t.Errorf("%s: %v, expected %v and no change: %s", name, err, x.want, outline(f.c.state.Load()))
		}
	}
}

func TestEarlierLevelStoresNoNewField(t *testing.T) {
	for at, want := range map[int]bool{level.Moves - 1: false, level.Moves: true} {
		f := movesFeed(t, at)
		f.ok(Command{Op: OpIncarnation, ID: fixedUUID(1), Incarnation: 1, Nodes: allNodes(1)})
		f.ok(targetCommand(OpForget, 5, false))
		for _, field := range []string{`"lost"`, `"departed"`} {
			if strings.Contains(stored(f.c.state.Load()), field) != want {
				t.Errorf("level %d: expected %t for the field %s", at, want, field)
			}
		}
		err := f.do(Command{Op: OpRegister, Node: &Node{ID: fixedNode(5), Name: "n5"}, Level: at}, nil)
		if want && !errors.Is(err, engine.ErrConflict) || !want && err != nil {
			t.Errorf("level %d: a node that has left registers again: %v", at, err)
		}
		f.ok(Command{Op: OpRegister, Node: &Node{ID: fixedNode(6), Name: "n5b"}, Level: at})
	}
}

func TestWantedVotersBelowTheLevelAndInASmallCluster(t *testing.T) {
	s := movesFeed(t, level.Moves-1).c.state.Load().clone()
	g := s.group(fixedUUID(1))
	for want, second := range map[int]engine.Suffrage{3: engine.Voter, 2: engine.Learner} {
		members := engine.Membership{Members: []engine.Member{{ID: fixedNode(1), Suffrage: engine.Voter}, {ID: fixedNode(2), Suffrage: second}}}
		if got := s.WantedVoters(g, members); got != want {
			t.Errorf("with a %s: %d, expected %d", second, got, want)
		}
	}
	s.Level, s.Nodes = level.Moves, s.Nodes[:3]
	s.Nodes[2].Former = "n3"
	if got := s.WantedVoters(g, engine.Membership{}); got != 2 {
		t.Errorf("with two nodes left: %d", got)
	}
}

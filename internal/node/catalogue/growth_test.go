package catalogue

import (
	"testing"

	"github.com/diarchy/diarchy/internal/level"
)

func TestOnlyALackOfNodesLeavesAVacancy(t *testing.T) {
	shrink, finish := moveCommand(3, 0), stageCommand(Finished, false)
	add := moveCommand(0, 3)
	add.Nodes = allNodes(2)
	remove, promote := targetCommand(OpUnplace, 3, false), targetCommand(OpVote, 3, false)
	recoverOn := func(nodes int) Command {
		return Command{Op: OpIncarnation, ID: fixedUUID(1), Incarnation: 1, Nodes: allNodes(nodes)}
	}
	for name, c := range map[string]struct {
		commands []Command
		gains    int
	}{
		"a drain":                      {[]Command{shrink, finish, finish}, 1},
		"a removal":                    {[]Command{remove}, 0},
		"a demotion":                   {[]Command{targetCommand(OpVote, 3, true)}, 0},
		"a forced recovery":            {[]Command{recoverOn(2)}, 0},
		"a drain, then a recovery":     {[]Command{shrink, finish, recoverOn(1)}, 0},
		"a drain, then a learner":      {[]Command{shrink, finish, add, finish}, 1},
		"filled by hand, then removed": {[]Command{shrink, finish, add, finish, promote, remove}, 0},
		"filled by a move, removed":    {[]Command{shrink, finish, add, stageCommand(Finished, true), remove}, 0},
	} {
		f := movesFeed(t, level.VotesReturn)
		for _, command := range c.commands {
			f.ok(command)
		}
		s := f.c.state.Load()
		if g := s.group(fixedUUID(1)); s.VotesToGain(g, len(g.Voters())) != c.gains {
			t.Errorf("%s: want %d votes to gain for %+v", name, c.gains, g)
		}
	}
}

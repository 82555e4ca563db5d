package plan

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

func (w *site) setLevel(to int) {
	s := *w.state
	s.Level = to
	b, _ := json.Marshal(s)
	if err := w.machine.Restore(w.t.Context(), fsm.SnapshotInfo{}, bytes.NewReader(b)); err != nil {
		w.t.Fatal(err)
	}
}

func TestVotesReturnWithTheNodes(t *testing.T) {
	tie := catalogue.Command{Op: catalogue.OpTie, Tie: catalogue.Tied}
	for name, c := range map[string]struct {
		begins, shrinks, down string
		earlier               bool
		then                  catalogue.Command
		voters                int
	}{
		"two to three":          {begins: "vvv", shrinks: "c", voters: 3},
		"one to three":          {begins: "vvv", shrinks: "bc", voters: 3},
		"never to two":          {begins: "vvv", shrinks: "bc", down: "bcd", voters: 1},
		"one to five":           {begins: "vvvvv", shrinks: "bcde", voters: 5},
		"no stop at four":       {begins: "vvvvv", shrinks: "cde", down: "e", voters: 3},
		"four as created":       {begins: "vvvv", shrinks: "d", voters: 4},
		"a learner had no vote": {begins: "vvvl", shrinks: "d", voters: 3},
		"a voter is down":       {begins: "vvvvv", shrinks: "e", down: "d", voters: 4},
		"an earlier level":      {begins: "vvv", shrinks: "c", earlier: true, voters: 2},
		"tied":                  {begins: "vvv", shrinks: "c", then: tie, voters: 2},
	} {
		for group := range 2 { // the system group, and another
			w := newSite(t, ".....", c.begins, c.begins)
			if !c.earlier {
				w.setLevel(level.VotesReturn)
			}
			for _, id := range ids(c.shrinks) {
				w.begin(group, move{From: id})
				w.finish(group)
			}
			if w.down = ids(c.down); c.then.Op != "" {
				w.tell(group, c.then)
			}
			g := w.look(group)
			grows, says := c.voters > g.Status.Health.Voters, strings.Contains(strings.Join(g.Status.Problems, ""), "gave up votes")
			if grows && (!says || len(Improvable(w.state, w.takers)) != 1) {
				t.Errorf("%s: group %d is overlooked, with the problems %q", name, group, g.Status.Problems)
			}
			w.settle(Improve, nil)
			if got := w.picture(group); strings.Count(got, "v") != c.voters || strings.Contains(got, "l") {
				t.Errorf("%s: group %d ends as %s, want %d voters", name, group, got, c.voters)
			}
		}
	}
}

package plan

import (
	"testing"

	"github.com/diarchy/diarchy/framework/service"
)

// checked is draw with a letter for each replica's state: = agrees, ? differs, Q quarantined, - not checked yet, _ has no hash.
// With another build, n is not checked yet, and N agrees.
func checked(picture, states string) Group {
	g, d := draw(picture), new(service.DigestReport)
	d.States.Last.At = 9
	for i, c := range states {
		r := &g.Status.Replicas[i]
		r.Digests, r.Number, r.States.Checkable = d, 1, c != '_'
		r.Machine.Build = &service.Build{SHA256: "old"}
		if like, isNew := map[rune]rune{'n': '-', 'N': '='}[c]; isNew {
			r.Machine.Build.SHA256, c = "new", like
		}
		if c == '-' || c == '_' {
			continue
		}
		r.States.Result.At = 9
		d.States.Standings = append(d.States.Standings, service.StateStanding{Node: r.Node, Checked: 9, Agrees: c == '=', Differs: c != '='})
		if c == 'Q' {
			d.Standings = append(d.Standings, service.Standing{Node: r.Node, Differs: 1})
		}
	}
	return g
}

func TestNoMoveDecidesBetweenStates(t *testing.T) {
	drain := move{From: "c", To: "d", Vote: true}
	planned, replace, forced := drain, drain, drain
	planned.Planned, replace.Ties, forced.Force = true, true, true
	switchover := planned
	switchover.Sites = true
	for _, c := range []struct {
		picture, states string
		m               move
		want            string
	}{
		{"Lvvl", "====", planned, "goes"},
		{"Lvvl", "===-", planned, "waits"},
		{"Lxvl", "===-", planned, "stalls"},
		{"Lvvl", "____", planned, "goes"},
		{"Lvvl", "===-", drain, "goes"},
		{"Lvvl", "===n", drain, "waits"},
		{"Lvvl", "===N", drain, "goes"},
		{"Lvvl", "=N=n", drain, "goes"},
		{"Lvvl", "nn=n", drain, "waits"},
		{"Lvxl", "==-n", drain, "goes"},
		{"Lvvl", "===n", replace, "goes"},
		{"Lvvl", "===?", planned, "stalls"},
		{"Lvvl", "===?", drain, "stalls"},
		{"Lvvl", "===?", switchover, "stalls"},
		{"Lll", "==?", move{To: "b", Second: "c", Vote: true, Planned: true}, "stalls"},
		{"Lvvl", "????", replace, "goes"},
		{"Lvvl", "????", forced, "goes"},
		{"Lvvp", "==?-", drain, "refused"},
		{"Lvvv", "===?", drain, "refused"},
		{"Lvvv", "===?", switchover, "refused"},
		{"Lvv", "???", move{From: "c"}, "refused"},
		{"Lvl", "???", move{From: "c"}, "goes"},
		{"Lvxl", "??-?", drain, "goes"},
		{"Lvxl", "==-?", drain, "stalls"},
		{"Lvxl", "==--", switchover, "goes"},
		{"Lvvv", "?=Q=", drain, "goes"},
	} {
		got := "goes"
		switch step := checked(c.picture, c.states).Next(&c.m, Attempt{}); {
		case step.Refusal != nil:
			got = "refused"
		case step.Stalled:
			got = "stalls"
		case step.Wait != nil:
			got = "waits"
		}
		if got != c.want {
			t.Errorf("%s with the states %s, %+v: %s, expected %s", c.picture, c.states, c.m, got, c.want)
		}
	}
}

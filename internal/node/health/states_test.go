package health

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// Each letter is a replica: V vouched for, F quarantined for its file, B the same with another build, a digit damaged in that row,
// and I with a stale index.
func TestAdviceOnFaultyStatesCanComeTrue(t *testing.T) {
	for _, c := range []struct{ replicas, want, not string }{
		{"VVF", "The leader rebuilds it automatically", "not rebuilt"},
		{"-FF", "too few voters are left", "once a majority"},
		{"VVB", "because of another build", "The leader rebuilds"},
		{"111", "the cause is the data", "group rebuild"},
		{"111", "fix the rows", "REINDEX"},
		{"III", "a migration with REINDEX", "fix the rows"},
		{"121", "'diarchy group rebuild g n1' recreates the file", "not a disk"},
		{"1F2", "'diarchy group rebuild g n1' recreates the file", "once a majority"},
		{"1--", "until another replica has passed", "recreates the file"},
	} {
		s, rs, d := state(3), reports("Lff"), new(service.DigestReport)
		for i, letter := range c.replicas {
			id := engine.NodeID(rune('a' + i))
			r, found := rs[id], service.StateStanding{Node: id, Vouched: letter == 'V', Damaged: letter != 'V' && letter != '-'}
			r.Status.Digests, r.Status.Machine.Build = d, &service.Build{Version: "1"}
			switch {
			case letter == 'B':
				r.Status.Machine.Build.Version = "2"
				fallthrough
			case letter == 'F':
				d.Standings = append(d.Standings, service.Standing{Node: id, Differs: 5, Cause: service.StateDamaged})
			case letter == 'I':
				r.Status.States.Result.Finding = "row 7 missing from index by_price"
			case found.Damaged:
				r.Status.States.Result.Finding = "row " + string(letter)
			}
			rs[id], d.States.Standings = r, append(d.States.Standings, found)
		}
		text := strings.Join(Group(s, &s.Groups[0], rs).Problems, "\n")
		if !strings.Contains(text, c.want) || strings.Contains(text, c.not) {
			t.Errorf("%s: %s", c.replicas, text)
		}
	}
}

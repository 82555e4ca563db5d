package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// zoned is like state, with a letter for the zone of each node, or a dot for none.
func zoned(replicas int, zones string) *catalogue.State {
	s := state(replicas)
	s.Level, s.AutoMoves = level.Rebalancing, true
	for i, zone := range zones {
		s.Nodes[i].Zone = strings.Trim(string(zone), ".")
	}
	return s
}

func TestWhichLossesAGroupSurvives(t *testing.T) {
	for _, c := range []struct{ zones, picture, want string }{
		{".....", "Lff", "1 0 []"},
		{"xyzxy", "Lff", "1 1 []"},
		{"xxyzz", "Lff", "1 0 [x]"},
		{"xyzxy", "Lf-", "0 0 [x y]"},
		{"xyzxy", "Lffff", "2 1 []"},
		{"xyzxy", "Lf-ff", "1 0 [x y]"},
		{"vwxyz", "Lffff", "2 2 []"},
		{"xxyyz", "Lfff", "1 0 [x y]"},
		{"..xyz", "Lff", "1 0 [(none)]"},
		{"xyzxy", "Lll", "0 0 [x]"},
	} {
		s := zoned(len(c.picture), c.zones)
		h := Group(s, &s.Groups[0], reports(c.picture)).Health
		if got := fmt.Sprint(h.Survives, h.SurvivesZones, h.NeedsZones); got != c.want {
			t.Errorf("%s in %s: %s, want %s", c.picture, c.zones, got, c.want)
		}
	}
}

func TestAPlacementIsAWarningOnlyIfMovesHelp(t *testing.T) {
	system := func(s *catalogue.State) { s.Groups[0].System = true }
	for _, c := range []struct {
		zones, picture string
		change         func(*catalogue.State)
		away           []engine.NodeID
		want, says     string
	}{
		{zones: "xyzxy", picture: "Lff"},
		{zones: "xxyzz", picture: "Lff", want: "warning needs-zone: diarchy rebalance", says: "automatically when"},
		{zones: "xxxyz", picture: "Lff", want: "warning needs-zone: diarchy rebalance", says: "zone x stops"},
		{"xxyzz", "Lff", func(s *catalogue.State) { s.AutoMoves = false }, nil, "warning needs-zone: diarchy rebalance", "--auto on"},
		{"xxyzz", "Lff", func(s *catalogue.State) { s.Level-- }, nil, "note needs-zone: diarchy group status g", "upgrade"},
		{"xxyzz", "Lff", func(s *catalogue.State) { s.Groups[0].Tie = catalogue.Tied }, nil, "note needs-zone: diarchy group status g", "untie"},
		{"xxyzy", "Lff", func(s *catalogue.State) { s.Nodes[3].Draining = true }, nil, "note needs-zone: diarchy group status g", "more zones"},
		{"xxyzy", "Lff", nil, []engine.NodeID{"d"}, "note needs-zone: diarchy group status g", "more zones"},
		{zones: "xxyyy", picture: "Lff", want: "note needs-zone: diarchy group status g", says: "more zones"},
		{zones: "xyzxy", picture: "L", want: "note needs-zone: diarchy group status g", says: "three voters"},
		{".....", "L", system, nil, "warning system-too-small: diarchy rebalance", "1 of the 3"},
		{".....", "L", system, []engine.NodeID{"c", "d", "e"}, "", ""},
		{"xyzvw", "Lff", system, nil, "warning zone-without-catalogue: diarchy rebalance", "zone v or w"},
	} {
		s := zoned(len(c.picture), c.zones)
		if c.change != nil {
			c.change(s)
		}
		var got, text string
		for _, p := range Group(s, &s.Groups[0], reports(c.picture), c.away...).Health.Problems {
			got, text = got+fmt.Sprintf("%s %s: %s", p.Severity, p.Name, p.Command), p.Text
		}
		if got != c.want || !strings.Contains(text, c.says) {
			t.Errorf("%s in %s: %q (%s), want %q (%s)", c.picture, c.zones, got, text, c.want, c.says)
		}
	}
}

func TestWhichZoneCanStop(t *testing.T) {
	s, sv := zoned(3, "xxyzz"), Survey{}
	for i := range s.Nodes {
		sv[nodeAt(i)] = Answer{Reached: i < 4, Reports: map[engine.UUID]Report{}}
	}
	for id, r := range reports("Lff") {
		sv[id].Reports[s.Groups[0].ID] = r
	}
	h := Cluster(s, sv)
	if got, want := fmt.Sprint(h.Zones), "[{x 2 2 [g] } {y 1 1 [] } {z 2 1 [] }]"; got != want {
		t.Errorf("the zones are %s, want %s", got, want)
	}
	if !slices.ContainsFunc(h.Problems, func(p service.Problem) bool { return p.Name == needsZone }) {
		t.Errorf("the problems are %+v", h.Problems)
	}
}

func TestANodeWithoutAZoneIsNoted(t *testing.T) {
	for zones, want := range map[string]string{".....": "", "xyzxy": "", "x.yz.": "no zone is set on "} {
		var got string
		for _, p := range Cluster(zoned(3, zones), Survey{}).Problems {
			if p.Name == withoutZone {
				got += p.Text
			}
		}
		if (got == "") != (want == "") || !strings.HasPrefix(got, want) {
			t.Errorf("%s: %q, want %q", zones, got, want)
		}
	}
}

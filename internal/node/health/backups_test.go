package health

import (
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/level"
)

// A picture has a letter for each node: it has a schedule, has none, or has never answered (e). The first three have the system group.
func TestANodeThatMayLeadWithoutAScheduleIsNamed(t *testing.T) {
	for picture, want := range map[string]string{"-----": "", "sss--": "", "seess": "", "s--ss": "n2 or n3", "e-e-s": "n2"} {
		s := state(3)
		s.Groups[0].System = true
		sv := survey(s, "Lff")
		for i, letter := range picture {
			a := sv[nodeAt(i)]
			if a.Info.HasBackups, a.Info.Level = letter == 's', level.Max; letter == 'e' {
				a.Info.Level = 0
			}
			sv[nodeAt(i)] = a
		}
		found := Cluster(s, sv).Problems
		i := slices.IndexFunc(found, named("backups-unscheduled"))
		if (i >= 0) != (want != "") || i >= 0 && !strings.Contains(found[i].Text, "while "+want+" leads") {
			t.Errorf("%s: %+v", picture, found)
		}
	}
}

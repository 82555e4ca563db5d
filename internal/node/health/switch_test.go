package health

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

func TestSwitchThatTakesLong(t *testing.T) {
	started, entered, anchored := service.EraStatus{Next: 7}, service.EraStatus{Number: 1, ID: 7}, service.EraStatus{Number: 1, ID: 7, Anchored: true}
	for _, x := range []struct {
		picture      string
		took         time.Duration
		others, ofC  service.EraStatus
		snapshotOfC  int64
		severity     service.Severity
		text         string
		conditionOfC service.Condition
	}{
		{"Lff", time.Second, anchored, entered, -1, "", "", service.Fit},
		{"Lff", time.Second, anchored, started, -1, "", "", service.Behind},
		{"Lff", time.Hour, anchored, entered, 5e6, service.Note, "n3 is writing its first snapshot on the new engine (5.0 MB so far)", service.Fit},
		{"Lff", time.Hour, anchored, entered, -1, service.Warning, "n3 has no snapshot", service.Fit},
		{"Lfm", time.Hour, anchored, entered, -1, service.Warning, "n3 has a state machine that is down", service.MachineDown},
		{"Lf-", time.Hour, anchored, entered, -1, service.Warning, "n3 cannot be reached", service.Unreachable},
		{"Lff", time.Hour, anchored, started, -1, service.Warning, "n3 is still on the old engine", service.Behind},
		{"Lff", time.Hour, started, service.EraStatus{NextErr: "no"}, -1, service.Warning, "n3 cannot start the new engine: no; 'diarchy group engine g --cancel'", service.Fit},
		{"Lff", time.Hour, anchored, anchored, -1, service.Warning, "or for the group system", service.Fit},
	} {
		s, rs := state(3), reports(x.picture)
		s.Groups[0].Switch = &service.Switch{To: service.Era{Number: 1, ID: 7}, Members: rs["a"].Membership.Members, Decided: x.others != started}
		for id, r := range rs {
			if r.SwitchFor, r.Status.Era = x.took, x.others; id == "c" {
				r.Status.Era, r.Status.SnapshotProgress = x.ofC, x.snapshotOfC
			}
			rs[id] = r
		}
		gs := Group(s, &s.Groups[0], rs)
		var got service.Problem
		if i := slices.IndexFunc(gs.Health.Problems, func(p service.Problem) bool { return p.Name == "switch-slow" }); i >= 0 {
			got = gs.Health.Problems[i]
		}
		if c := Of(&gs, "c").Condition; got.Severity != x.severity || !strings.Contains(got.Text, x.text) || c != x.conditionOfC {
			t.Errorf("%+v: %s, %+v", x, c, got)
		}
		s.Groups[0].Switch.Leaves = "d"
		text := strings.Join(Group(s, &s.Groups[0], rs).Problems, "\n")
		if strings.Contains(strings.ReplaceAll(text, "diarchy group engine", ""), "engine") {
			t.Errorf("a change of members is described as a switch of engines: %s", text)
		}
	}
}

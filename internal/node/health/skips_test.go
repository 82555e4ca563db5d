package health

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
)

// All replicas skip at once, so a balancer would otherwise find no node.
func TestReplicaThatSkipsStaysReady(t *testing.T) {
	for _, skipping := range []bool{false, true} {
		s := service.ReplicaStatus{Reachable: true, Leader: "a", Machine: service.MachineStatus{State: "starting", Skipping: skipping}}
		c, _ := Replica(&s, new(Report))
		if why := Unready(&s); (len(why) == 0) != skipping || c.Works() != skipping {
			t.Errorf("skipping %v: %s, %q", skipping, c, why)
		}
	}
}

func TestClusterQuotesEachGroupsOwnMachine(t *testing.T) {
	for name, fail := range map[string]func(*service.ReplicaStatus, string){
		"skipped": func(r *service.ReplicaStatus, why string) { r.LastSkip = &service.SkippedCommand{Exception: why} },
		"snapshots-fail": func(r *service.ReplicaStatus, why string) {
			r.Machine.SnapshotFailure = &service.SnapshotFailure{Cause: why}
		},
		"timers-fail": func(r *service.ReplicaStatus, why string) {
			r.Machine.Timers = service.TimerStatus{Failing: 1, Failure: why}
		},
	} {
		s := twoGroups(3)
		sv := survey(s, "Lff", "Lff")
		for _, g := range s.Groups {
			r := sv["a"].Reports[g.ID]
			fail(&r.Status, "the fault of "+g.Name)
			sv["a"].Reports[g.ID] = r
		}
		found := Cluster(s, sv).Problems
		if len(found) != len(s.Groups) {
			t.Errorf("%s: %+v", name, found)
		}
		for _, p := range found {
			g := strings.Join(p.Groups, ", ")
			advice := "upgrade " + g + " --plugin NAME@VERSION"
			if name == "timers-fail" {
				advice = "group select " + g
			}
			if p.Name != name || !strings.Contains(p.Text, "the fault of "+g) || !strings.Contains(p.Text, advice) {
				t.Errorf("%s: %+v", name, p)
			}
		}
	}
}

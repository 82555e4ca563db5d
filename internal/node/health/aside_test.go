package health_test

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
)

func withFree(free int64) service.Room { return service.Room{Size: 400, Free: free, Reserve: 100} }

func TestMustStandAside(t *testing.T) {
	for name, c := range map[string]struct {
		own, leaders, noRoom string
		free                 int64
		busyFor              time.Duration
		want                 bool
	}{
		"room":                         {"replaying", "running", "", 100, time.Hour, false},
		"a mild shortage, idle":        {"running", "running", "", 90, 0, false},
		"a mild shortage, busy":        {"running", "running", "", 90, time.Minute, true},
		"a severe shortage":            {"running", "running", "", 50, 0, true},
		"the group does not grow":      {"running", "running", "full", 50, time.Minute, false},
		"a state that fills all nodes": {"starting", "running", "full", 60, time.Minute, false},
		"a state that may just fit":    {"starting", "running", "", 90, time.Minute, false},
		"a state that does not fit":    {"starting", "running", "", 60, 0, true},
		"the leader still loads":       {"running", "starting", "", 60, time.Minute, false},
		"no time to wait for that":     {"running", "starting", "", 40, 0, true},
		"the leader has no machine":    {"running", "down", "", 0, time.Minute, false},
		"a halted machine":             {"halted", "running", "", 0, time.Minute, false},
	} {
		own := service.ReplicaStatus{Node: "b", Reachable: true, Role: "follower", Machine: service.MachineStatus{State: c.own}}
		leader := health.Report{NoRoom: c.noRoom, Status: service.ReplicaStatus{Node: "a", Role: "leader", Machine: service.MachineStatus{State: c.leaders}}}
		if got := health.MustStandAside(&own, &leader, withFree(c.free), c.busyFor); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

func TestReturnsThatFailBecomeRare(t *testing.T) {
	var r health.Returns
	now, attempts := time.Unix(0, 0), 0
	r.Left(now)
	for range 3600 {
		if now = now.Add(time.Second); r.Due(now, withFree(200), 0) {
			attempts++
			r.Attempt(now, withFree(200), 0)
			r.Left(now)
		}
	}
	if attempts < 12 || attempts > 20 {
		t.Errorf("%d attempts in an hour", attempts)
	}
	if !r.Due(now, withFree(300), 0) {
		t.Error("much more room does not end the pause")
	}
	if r.Due(now.Add(time.Hour), withFree(200), 95) {
		t.Error("an attempt with a state that barely fits")
	}
}

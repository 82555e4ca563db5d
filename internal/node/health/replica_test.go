package health

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func TestRounds(t *testing.T) {
	type look struct {
		at       time.Duration // in seconds, like want
		has, log engine.Position
		want     time.Duration
		caughtUp bool
	}
	for name, looks := range map[string][]look{
		"one entry short for long":     {{0, 9, 10, 0, false}, {5, 9, 10, 5, false}, {6, 10, 10, 0, true}},
		"far behind, but keeping pace": {{0, 0, 1e6, 0, false}, {1, 1e6, 2e6, 0, true}, {2, 2e6, 3e6, 0, true}},
		"rarely observed":              {{0, 0, 10, 0, false}, {3600, 10, 20, 0, true}},
		"a long round counts for one more": {
			{0, 0, 10, 0, false}, {4, 5, 20, 4, false}, {5, 10, 30, 4, true}, {6, 20, 40, 4, true}, {7, 30, 50, 1, true},
		},
		"a lag spans two rounds": {
			{0, 0, 10, 0, false}, {1, 0, 20, 1, false}, {3, 0, 40, 3, false}, {4, 10, 50, 3, true}, {7, 10, 80, 6, true}, {8, 45, 90, 4, true},
		},
		"idle time does not count": {{0, 10, 10, 0, true}, {60, 10, 11, 0, true}, {62, 10, 11, 2, true}},
	} {
		var r Rounds
		for i, l := range looks {
			got := r.Observe(time.Unix(1, 0).Add(l.at*time.Second), l.has, l.log)
			if got != l.want*time.Second || r.HasCaughtUp() != l.caughtUp {
				t.Errorf("%s, look %d: %s, caught up: %t; expected %+v", name, i, got, r.HasCaughtUp(), l)
			}
		}
	}
}

func TestReplica(t *testing.T) {
	type status = service.ReplicaStatus
	late, now := Follower{CatchUp: CatchUpMax + 1}, time.Unix(100, 0)
	for _, x := range []struct {
		name string
		f    Follower
		edit func(s *status, leader *Report)
		want service.Condition
	}{
		{"at every limit", Follower{CatchUp: CatchUpMax, Silence: SilenceMax}, func(s *status, _ *Report) { s.Disk.Sync = SlowSync - 1 }, service.Fit},
		{"no answer", late, func(s *status, _ *Report) { s.Reachable = false }, service.Unreachable},
		{"failed", late, func(s *status, _ *Report) { s.Err, s.Role = "broken", engine.RoleStopped.String() }, service.Stopped},
		{"not open yet", late, func(s *status, _ *Report) { s.Role = engine.RoleStopped.String() }, service.Starting},
		{"full disk", late, func(s *status, _ *Report) { s.Warning, s.Impaired = engine.WarningDiskFull, true }, service.DiskFull},
		{"the engine's write hangs", late, func(s *status, _ *Report) { s.Warning, s.Impaired = engine.WarningDiskHangs, true }, service.DiskHangs},
		{"the node's write hangs", late, func(s *status, _ *Report) { s.Disk.Hangs = time.Minute }, service.DiskHangs},
		{"impaired", late, func(s *status, _ *Report) { s.Impaired = true }, service.Impaired},
		{"hears no leader", late, func(s *status, _ *Report) { s.Warning, s.Impaired = engine.WarningNoQuorum, true }, service.Impaired},
		{"alone", late, func(s *status, l *Report) { s.Warning, s.Impaired, *l = engine.WarningNoQuorum, true, Report{} }, service.Fit},
		{"silent", Follower{Silence: SilenceMax + 1, New: true}, nil, service.CutOff},
		{"late", late, nil, service.Behind},
		{"never caught up", Follower{New: true}, nil, service.Behind},
		{"new, but has all", Follower{New: true}, func(s *status, l *Report) { s.Commit = l.Status.Commit }, service.Fit},
		{"no leader to tell", late, func(_ *status, l *Report) { l.Status.Role = engine.RoleFollower.String() }, service.Fit},
		{"late machine", Follower{}, func(s *status, _ *Report) { s.Machine.CatchUp = time.Minute }, service.Behind},
		{"all machines late", Follower{}, func(s *status, l *Report) { s.Machine.CatchUp, l.Status.Machine.CatchUp = time.Minute, time.Minute }, service.Fit},
		{"not measured by the leader", Follower{}, func(s *status, l *Report) { l.Followers, l.Status.Time, s.Time = nil, now, now.Add(-time.Minute) }, service.Behind},
		{"slow machine", Follower{}, func(s *status, _ *Report) { s.Machine.State = "slow" }, service.MachineSlow},
		{"dead machine", Follower{}, func(s *status, _ *Report) { s.Machine.State, s.Disk.Sync = "down", SlowSync }, service.MachineDown},
		{"slow disk", Follower{}, func(s *status, _ *Report) { s.Disk.Sync = SlowSync }, service.DiskSlow},
	} {
		rs := reports("Lff")
		leader, s := rs["a"], rs["b"].Status
		leader.Followers["b"], s.Commit = x.f, 1
		if x.edit != nil {
			x.edit(&s, &leader)
		}
		if got, _ := Replica(&s, &leader); got != x.want {
			t.Errorf("%s: %s, expected %s", x.name, got, x.want)
		}
	}
}

func TestMayTakeOver(t *testing.T) {
	for pair, want := range map[[2]service.Condition]bool{
		{service.Fit, service.Fit}:               true,
		{service.DiskSlow, service.Fit}:          false,
		{service.DiskSlow, service.DiskHangs}:    true,
		{service.Behind, service.DiskHangs}:      false,
		{service.MachineSlow, service.DiskHangs}: false,
	} {
		if MayTakeOver(pair[0], pair[1]) != want {
			t.Errorf("replica and leader %q: expected %t", pair, want)
		}
	}
}

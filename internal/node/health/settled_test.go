package health

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func TestSettled(t *testing.T) {
	report := func(role engine.Role, leader engine.NodeID, id uint64, committed bool) Report {
		return Report{Status: service.ReplicaStatus{Role: role.String(), Leader: leader}, Membership: engine.Membership{ID: id, Committed: committed}}
	}
	leader, follower := report(engine.RoleLeader, "a", 7, true), report(engine.RoleFollower, "a", 7, true)
	for name, c := range map[string]struct {
		reports Reports
		want    bool
	}{
		"all agree":                       {Reports{"a": leader, "b": follower}, true},
		"a follower is behind":            {Reports{"a": leader, "b": report(engine.RoleFollower, "a", 3, true)}, true},
		"a follower has a change cut off": {Reports{"a": leader, "b": report(engine.RoleFollower, "a", 9, false)}, true},
		"only a follower has answered":    {Reports{"b": follower}, false},
		"the change is not committed":     {Reports{"a": report(engine.RoleLeader, "a", 7, false)}, false},
		"the leader has missed a change":  {Reports{"a": leader, "b": report(engine.RoleCandidate, "", 9, true)}, false},
		"followers have missed a change":  {Reports{"a": report(engine.RoleCandidate, "", 9, true), "b": follower}, false},
	} {
		if _, got := c.reports.Settled(); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

package health

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

func TestMoveAdvances(t *testing.T) {
	for _, c := range []struct {
		condition             service.Condition
		state, loading, stuck string
		want                  bool
	}{
		{service.Behind, "running", "", "", true},
		{service.Behind, "running", "", "it stores nothing", false},
		{service.Behind, "starting", "5 MiB", "it stores nothing", true},
		{service.MachineDown, "replaying", "", "", true},
		{service.MachineDown, "quarantined", "", "", false},
		{service.Impaired, "running", "", "", true},
		{service.Impaired, "running", "", "it stores nothing", false},
		{service.DiskFull, "replaying", "", "", false},
		{service.Fit, "running", "", "", false}, // the move waits for something else
	} {
		leader := &Report{Stuck: map[engine.NodeID]string{"new": c.stuck}}
		leader.Status.Role, leader.Membership.Members = engine.RoleLeader.String(), []engine.Member{{ID: "new"}}
		fresh := service.ReplicaStatus{Node: "new", Lag: 9, Condition: c.condition, Machine: service.MachineStatus{State: c.state, Err: c.loading}}
		if got := moveAdvances(&catalogue.Move{To: "new"}, &service.GroupStatus{Replicas: []service.ReplicaStatus{fresh}}, leader); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestJoiningLearnerIsCatchingUp(t *testing.T) {
	for _, c := range []struct{ suffrage, warning, want string }{
		{"learner", engine.WarningNoMembers, "is catching up"},
		{"learner", engine.WarningNotMember, "is catching up"},
		{"learner", "it makes no progress; " + engine.WarningNotMember, "no progress"},
		{"voter", engine.WarningNoMembers, "takes no part"},
	} {
		if got := Describe(&service.ReplicaStatus{Condition: service.Impaired, Suffrage: c.suffrage, Warning: c.warning}); !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

package health

import (
	"slices"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func TestLenders(t *testing.T) {
	running := service.MachineStatus{State: "running"}
	leader := &Report{Status: service.ReplicaStatus{Node: "leader"}, Followers: map[engine.NodeID]Follower{"late log": {CatchUp: CatchUpMax + 1}}}
	replicas := []service.ReplicaStatus{
		{Node: "leader", Condition: service.Fit, Snapshot: 100},
		{Node: "late machine", Condition: service.Behind, Machine: running},
		{Node: "late log", Condition: service.Behind, Machine: running},
		{Node: "quarantined", Condition: service.MachineDown, Snapshot: 100},
		{Node: "unsavable", Condition: service.Fit, Machine: service.MachineStatus{SnapshotFailure: new(service.SnapshotFailure)}},
		{Node: "changed", Condition: service.Fit, Machine: service.MachineStatus{Replay: new(service.Replay)}},
		{Node: "fit", Condition: service.Fit, Applied: 99},
		{Node: "capturing", Condition: service.Capturing, Applied: 90},
		{Node: "has one", Condition: service.Fit, Applied: 98, Snapshot: 60},
	}
	for need, want := range map[Need][]engine.NodeID{
		{After: 50, Now: 100}:                 {"has one", "capturing", "fit", "late machine"},
		{After: 100, Now: 100}:                {"fit", "has one", "capturing", "late machine"},
		{After: 100, Now: 100, InHaste: true}: {"fit", "has one", "capturing"},
	} {
		if got := Lenders(replicas, leader, need); !slices.Equal(got, want) {
			t.Errorf("%+v: %q", need, got)
		}
	}
}

package operation

import (
	"slices"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

func TestWhatEachRecordBlocks(t *testing.T) {
	var switching catalogue.Group
	switching.Switch = new(service.Switch)
	on := func(node engine.NodeID, m service.MachineStatus) *service.GroupStatus {
		return &service.GroupStatus{Leader: "a", Replicas: []service.ReplicaStatus{{Node: node, Machine: m}}}
	}
	trial, upgrade := service.MachineStatus{Trial: new(service.TrialStatus)}, service.MachineStatus{Upgrade: new(service.UpgradeStatus)}
	changes, optional := []Kind{Move, EngineSwitch, Improvement}, []Kind{Improvement, LeaderBalance}
	for name, c := range map[string]struct {
		group  catalogue.Group
		status *service.GroupStatus
		is     Kind
		blocks []Kind
	}{
		"nothing":               {},
		"a move":                {group: catalogue.Group{Move: new(catalogue.Move)}, is: Move, blocks: changes},
		"a take-over":           {group: catalogue.Group{Survivors: []engine.NodeID{"a"}}, is: TakeOver, blocks: changes},
		"a switch":              {group: switching, is: EngineSwitch, blocks: slices.Concat(changes, optional)},
		"a follower's trial":    {status: on("b", trial), is: Upgrade, blocks: optional},
		"the leader's upgrade":  {status: on("a", upgrade), is: Upgrade, blocks: optional},
		"a straggler's upgrade": {status: on("b", upgrade)},
	} {
		for _, wanted := range []Kind{Move, Improvement, EngineSwitch, TakeOver, Upgrade, LeaderBalance} {
			want := None
			if slices.Contains(c.blocks, wanted) {
				want = c.is
			}
			if got := Blocker(wanted, &c.group, c.status); got != want {
				t.Errorf("during %s, the %s waits for %q, want %q", name, wanted, got, want)
			}
		}
	}
}

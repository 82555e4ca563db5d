package framework

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

func TestMachineWithoutSnapshotsNamesTheNextStep(t *testing.T) {
	for why, want := range map[string]bool{"entries after 0 " + replica.NotCovered: true, "it ended while idle": false} {
		gs := &service.GroupStatus{Replicas: []service.ReplicaStatus{{
			Name: "n3", Reachable: true, Suffrage: "voter", Machine: service.MachineStatus{State: "down", Err: why},
		}}}
		gs.Name, gs.Placed = "g", []engine.NodeID{"a", "b", "c"}
		if p := new(catalogueView).problems(gs); strings.Contains(p[0], "'diarchy group replace g n3 n3'") != want {
			t.Errorf("%s: %q", why, p)
		}
	}
}

package health

import (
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

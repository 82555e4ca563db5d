package health

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/service"
)

// Checks are throttled, so a rebalance can stand still for minutes.
func TestMoveSaysThatItWaitsForACheck(t *testing.T) {
	gs := &service.GroupStatus{Leader: "a", Replicas: []service.ReplicaStatus{
		{Node: "a", Number: 1, Digests: &service.DigestReport{}},
		{Node: "b", Suffrage: "learner", Condition: service.Fit},
	}}
	gs.Name, gs.Replicas[0].States.Checkable = "orders", true
	for _, c := range []struct{ planned, checkable bool }{{true, true}, {true, false}, {false, true}} {
		gs.Replicas[1].States.Checkable = c.checkable
		text := DescribeMove(&catalogue.State{}, &catalogue.Move{From: "a", To: "b", Planned: c.planned}, gs)
		if strings.Contains(text, "'diarchy group check orders'") != (c.planned && c.checkable) {
			t.Errorf("%+v: %s", c, text)
		}
	}
}

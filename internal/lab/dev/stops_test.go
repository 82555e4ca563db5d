package dev

import (
	"strings"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
)

func TestAStoppedReplicaIsReportedOnce(t *testing.T) {
	said := stops{}
	for i, step := range []struct {
		condition service.Condition
		want      string
	}{
		{service.Fit, ""}, {service.Unreachable, ""}, {service.Stopped, "orders on n2 has stopped: no disk"},
		{service.Starting, ""}, {service.Stopped, ""}, {service.Fit, "runs again"}, {service.Stopped, "has stopped"},
	} {
		got := said.update("diarchy", "orders", []*pb.ReplicaStatus{{Name: "n2", Condition: string(step.condition), Error: "no disk"}})
		if !strings.Contains(got, step.want) || step.want == "" && got != "" {
			t.Errorf("step %d: %q, want %q", i, got, step.want)
		}
	}
}

package cli

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

// A slowChecker needs ten minutes for a check, whatever its machine does.
type slowChecker struct{ service.Service }

func (slowChecker) CheckStates(ctx context.Context, _ string) (service.StateReport, error) {
	if !notify.Sleep(ctx, 10*time.Minute) {
		return service.StateReport{}, engine.ErrDeadline
	}
	return service.StateReport{}, nil
}

func TestCheckWaitsWithoutLimitOnlyForAMachineThatRuns(t *testing.T) {
	for _, c := range []struct {
		machine, later    string
		hasTimeout, waits bool
	}{
		{"running", "slow", false, true},
		{"running", "running", true, false},
		{"down", "down", false, false},
		{"running", "down", false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := servertest.New(t, 1)
			report := func(state string) { cluster.ReportMachine(func(m *service.MachineStatus) { m.State = state }) }
			report(c.machine)
			time.AfterFunc(time.Minute, func() { report(c.later) })
			withServedTarget(t, slowChecker{cluster.Node(0)}, func(target *target) {
				if c.hasTimeout {
					target.given = target.timeout
				}
				if _, err := target.checkStates(t.Context(), servertest.GroupName); (err == nil) != c.waits {
					t.Errorf("%+v: %v", c, err)
				}
			})
		})
	}
}

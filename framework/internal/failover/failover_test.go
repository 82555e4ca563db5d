package failover

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

// A replica that a failover leaves out never returns. So the failover waits for one that may be about to respond, but not for ever.
func TestFailoverWaitsForLateReplicas(t *testing.T) {
	up := health.Answer{Reached: true}
	stopped := func(err string) health.Answer {
		return health.Answer{Reached: true, Reports: map[engine.UUID]health.Report{{1}: {Status: service.ReplicaStatus{Role: "stopped", Err: err}}}}
	}
	for name, c := range map[string]struct {
		survey         health.Survey
		atFirst, later bool
	}{
		"all respond":            {health.Survey{"a": up, "b": up, "c": up}, true, true},
		"absent from the start":  {health.Survey{"a": up, "b": up, "c": {}}, true, true},
		"has stopped responding": {health.Survey{"a": up, "b": {}, "c": up}, false, true},
		"starts a replica":       {health.Survey{"a": up, "b": up, "c": stopped("")}, false, true},
		"has a failed replica":   {health.Survey{"a": up, "b": up, "c": stopped("corrupt")}, true, true},
		"no majority":            {health.Survey{"a": up, "b": {}, "c": {}}, false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			a := New(Config{Tick: time.Second}).newAttempt()
			a.checked, a.present = time.Now(), []engine.NodeID{"a", "b"}
			for _, want := range []bool{c.atFirst, c.later} {
				if err := a.checkComplete(&catalogue.State{}, plan.Sides{Own: []engine.NodeID{"a", "b", "c"}}, c.survey); (err == nil) != want {
					t.Errorf("%s, after %s: %v", name, time.Since(a.checked), err)
				}
				time.Sleep(startTicks * time.Second)
			}
		})
	}
}

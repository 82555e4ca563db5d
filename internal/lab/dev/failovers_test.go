package dev

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
	"github.com/diarchy/diarchy/internal/trace"
)

func TestOnlyGroupsThatLoseTheirLeaderFailOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := trace.NewRecorder(100)
		lab := &Lab{failovers: newFailovers(r, []Group{{Name: "a"}, {Name: "b"}})}
		leads := func(group, node string) {
			source := trace.Source{Node: node, Group: group, Engine: "vsr"}
			r.Add(trace.Event{At: time.Now().UnixNano(), Source: source, TraceEvent: engine.TraceEvent{Kind: engine.TraceRole, Role: engine.RoleLeader}})
			time.Sleep(time.Millisecond)
		}
		leads("a", "n1")
		leads("b", "n2")
		lab.failovers.onFault("n1", "killed")
		time.Sleep(time.Second)
		lab.failovers.onFault("n4", "paused") // which does not end the wait
		time.Sleep(time.Second)
		leads("a", "n3")
		leads("b", "n3")
		time.Sleep(2 * firstCommitWithin)
		lab.failovers.onFault("n2", "killed") // which leads nothing
		time.Sleep(failoverWithin)
		defer lab.failovers.stop()
		if all := lab.Failovers(); len(all) != 1 || all[0].Group != "a" || all[0].Engine != "vsr" || all[0].DetectionUS != 2e6 {
			t.Errorf("%+v", all)
		}
		lab.failovers.onFault("n3", "killed") // and nobody takes over
		for _, want := range []string{"waiting", "no other replica"} {
			synctest.Wait()
			if all := lab.Failovers(); len(all) != 2 || all[0].Fault != "n3 killed" || !strings.HasPrefix(all[0].Missing, want) {
				t.Errorf("expected %q in place of the earlier failover: %+v", want, all)
			}
			time.Sleep(2 * failoverWithin)
		}
		leads("a", "n5")
		lab.failovers.onFault("n5", "paused")
		time.Sleep(time.Millisecond)
		lab.failovers.onRecovery("n5")
		time.Sleep(failoverWithin / 2)
		if a := lab.Failovers()[0]; !strings.HasPrefix(a.Missing, "it was back") {
			t.Errorf("after a short pause: %+v", a)
		}
	})
}

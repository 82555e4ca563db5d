package dev

import (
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
		time.Sleep(2 * time.Second)
		leads("a", "n3")
		leads("b", "n3")
		time.Sleep(2 * firstCommitWithin)
		lab.failovers.onFault("n2", "killed") // which leads nothing
		time.Sleep(failoverWithin)
		lab.failovers.stop()
		if all := lab.Failovers(); len(all) != 1 || all[0].Group != "a" || all[0].Engine != "vsr" || all[0].DetectionUS != 2e6 {
			t.Errorf("%+v", all)
		}
	})
}

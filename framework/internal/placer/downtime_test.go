package placer

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
)

func TestDowntime(t *testing.T) {
	var d Downtime
	now, gone := time.Unix(0, 0), gossip.Absences{"dead": {}}
	pass := func(seconds int, hasLeader bool) {
		for range seconds {
			now = now.Add(time.Second)
			d.observe(gone, hasLeader, now)
		}
	}
	expect := func(after string, seconds int) {
		t.Helper()
		if got := d.Counts(now)["dead"]; got != time.Duration(seconds)*time.Second {
			t.Errorf("after %s: %s, want %ds", after, got, seconds)
		}
	}
	pass(101, true)
	pass(5, false)
	pass(11, true)
	expect("an election", 110)
	pass(61, false)
	pass(11, true)
	expect("an outage", 10)
	now = now.Add(time.Hour)
	expect("a freeze", 0)
	pass(2, true)
	expect("a freeze and two ticks", 1)

	other := health.Answer{Reached: true, Info: service.NodeInfo{Downtime: map[engine.NodeID]time.Duration{"dead": time.Minute, "alive": time.Hour}}}
	d.adopt(health.Survey{"other": other, "dead": {Reached: true}})
	expect("its own answer", 1)
	d.adopt(health.Survey{"other": {Info: other.Info}})
	expect("an old answer", 1)
	d.adopt(health.Survey{"other": other})
	expect("another node's answer", 60)
	if len(d.Counts(now)) != 1 {
		t.Error("it counts for a node that it sees")
	}
	d.observe(nil, true, now)
	pass(1, true)
	expect("a return", 0)
}

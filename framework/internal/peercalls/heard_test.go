package peercalls

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

// The node rarely asks the followers of a quiet group for their status. If one such call fails,
// the last known status must stay valid until the next call.
func TestOneMissedAnswerKeepsReplicaStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, group := NewHeard(), engine.UUID{1}
		check := func(when string, want bool) {
			t.Helper()
			if _, ok := p.Replica(group, "b"); ok != want {
				t.Errorf("%s: known %t, want %t", when, ok, want)
			}
		}
		answer := func() {
			p.put(service.NodeInfo{ID: "b"}, map[engine.UUID]health.Report{group: {}})
		}
		check("never asked", false)
		answer()
		p.Missed("b", time.Now())
		time.Sleep(2 * silentFor)
		check("after one missed answer", true)
		p.Missed("b", time.Now())
		check("after two", false)
		answer()
		check("after an answer", true)
		time.Sleep(validFor + 1)
		check("not asked for long", false)
	})
}

func TestWhatIsHeardExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := NewHeard()
		h.put(service.NodeInfo{ID: "b", Name: "n2", Short: []service.Room{{Resource: service.Disk}}}, map[engine.UUID]health.Report{{1}: {}})
		if s := h.Shortages(); len(s) != 1 || s[0].Name != "n2" {
			t.Errorf("shortages: %+v", s)
		}
		time.Sleep(validFor + 1)
		if h.Sweep(func(engine.NodeID) bool { return true }); len(h.Shortages())+len(h.replicas) > 0 || h.Node("b").Name != "n2" {
			t.Errorf("only the node's own description should last: %+v", h)
		}
		if h.Sweep(func(engine.NodeID) bool { return false }); len(h.nodes) > 0 {
			t.Error("a node that has left is remembered")
		}
	})
}

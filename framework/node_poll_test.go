package framework

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/service"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

// The node rarely asks the followers of a quiet group for their status. If one such call fails,
// the last known status must stay valid until the next call.
func TestOneMissedAnswerKeepsReplicaStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, group := newPolled(), engine.UUID{1}
		check := func(when string, want bool) {
			t.Helper()
			if _, ok := p.get(group, "b"); ok != want {
				t.Errorf("%s: known %t, want %t", when, ok, want)
			}
		}
		answer := func() {
			p.put(service.NodeInfo{ID: "b"}, map[engine.UUID]health.Report{group: {}})
		}
		check("never asked", false)
		answer()
		p.missed("b", time.Now())
		time.Sleep(2 * silentFor)
		check("after one missed answer", true)
		p.missed("b", time.Now())
		check("after two", false)
		answer()
		check("after an answer", true)
		time.Sleep(polledFor + 1)
		check("not asked for long", false)
	})
}

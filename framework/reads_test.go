package framework_test

import (
	"errors"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

func TestStaleReadsOfARestartedReplica_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		r := newRig(t, driver)
		nodes := r.form(5)
		r.create(nodes[0], "notes", 5)
		r.propose(nodes[0], "notes", "a")
		r.stop("n1")
		r.propose(nodes[1], "notes", "b")
		time.Sleep(5 * time.Second)
		for _, name := range []string{"n3", "n4", "n5"} {
			r.stop(name)
			time.Sleep(5 * time.Second) // or the last one would hand over, and leave its vote with n2
		}
		restarted := r.start("n1")
		expect := func(when string, noForward bool, want error) {
			t.Helper()
			time.Sleep(5 * time.Second)
			a, err := restarted.Query(r.ctx(time.Minute), "notes", service.ReadQuery{Consistency: service.Stale, NoForward: noForward})
			if !errors.Is(err, want) || err == nil && string(a.Value) != "a b" {
				t.Errorf(mark.Unsafe+"%s: got %q and %v, want the error %v", when, a.Value, err, want)
			}
		}
		expect("its own replica", true, engine.ErrNotLeader)
		expect("forwarded to n2 without a quorum", false, nil)
		r.stop("n2")
		expect("alone", false, engine.ErrNoQuorum)
		r.start("n2")
		expect("both have restarted", false, engine.ErrNoQuorum)
		r.start("n3")
		time.Sleep(20 * time.Second)
		r.stop("n2")
		r.stop("n3")
		expect("alone after it has caught up", true, nil)
	})
}

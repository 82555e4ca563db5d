package archive_test

import (
	"bytes"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

func TestLatestDoesNotNeedTheFormerMachine_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.propose("a")
		_, err := r.node().Upgrade(r.ctx, "g", "plugin:list@2", service.UpgradeOptions{})
		r.must(err)
		r.rest()
		r.propose("b")
		r.rest()
		r.removed.Store(new("plugin:list@1"))
		if out := r.expect(latest, "a@1 b@2"); !strings.Contains(out.Why, "the answers agree up to command 2") {
			t.Errorf("%+v", out)
		}
		r.expectRefusal(number(0), "no such plugin")
	})
}

func TestANewBuildMakesAStateDue_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		restartWith := func(checksum string, wantStates int) {
			t.Helper()
			r.process.Store(&fsm.Process{SHA256: checksum})
			if r = r.image()(r.store); len(r.states()) != wantStates || len(r.spans()) != 1 {
				t.Fatalf("with build %s: %q, %+v", checksum, r.keys("states"), r.spans())
			}
		}
		restartWith("one", 1)
		r.propose("a", "b")
		r.rest()
		restartWith("one", 1)
		restartWith("two", 2)
		r.propose("c")
		r.rest()
		if out := r.expect(latest, "a@1 b@1 c@1"); strings.Contains(out.Why, "build") {
			t.Errorf("%+v", out)
		}
		if out := r.expect(number(1), "a@1"); !strings.Contains(out.Why, "another build has executed the commands after 0") {
			t.Errorf("%+v", out)
		}
	})
}

// The leader that has seen the restore cannot add the state, and the next one has not seen it.
func TestARestoreMakesAStateDue_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		var saved bytes.Buffer
		_, err := r.node().Backup(r.ctx, "g", &saved)
		r.must(err)
		allow := r.store.Refuse("-false")
		_, err = r.node().Restore(r.ctx, "g", &saved, service.RestoreOptions{})
		r.must(err)
		r.rest()
		start := r.image()
		allow()
		if r = start(r.store); len(r.states()) != 2 {
			t.Errorf("%q", r.keys("states"))
		}
	})
}

func TestAcceptingMakesAStateDue_extended(t *testing.T) {
	onEachEngine(t, testPace, func(t *testing.T, r *rig) {
		r.process.Store(&fsm.Process{SHA256: "one"})
		r = r.image()(r.store)
		r.propose("a")
		r.rest()
		r.process.Store(&fsm.Process{SHA256: "two"})
		r = r.image()(r.store)
		before := len(r.states())
		r.must(r.node().Accept(r.ctx, "g"))
		if r.rest(); len(r.states()) <= before {
			t.Errorf("%q", r.keys("states"))
		}
	})
}

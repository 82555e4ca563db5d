package replica

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
)

// newHaltedAtTick returns a replica that is halted at a tick after two commands.
func newHaltedAtTick(t *testing.T, durable bool, edits ...func(*rig)) *twoVersions {
	t.Helper()
	inAMinute := func(e fsm.Entry) int64 { return e.Time + int64(time.Minute) }
	v := newTwoVersions(t, func(r *rig) {
		r.shared.ticks, r.shared.due, r.shared.durable = true, inAMinute, durable
		for _, edit := range edits {
			edit(r)
		}
	})
	v.second.ticks, v.second.due = true, inAMinute
	time.Sleep(time.Second) // the first tick comes when the machine has started
	v.expectAdd(1, 1)
	v.expectAdd(10, 11)
	// Take a snapshot, so that a restarted machine does not get the first tick again.
	if _, err := v.g.Snapshot(t.Context()); err != nil {
		t.Fatal(err)
	}
	v.setDieAtTicks(true)
	time.Sleep(time.Hour)
	v.expectHaltedAtTick("due", 11)
	return v
}

func (v *twoVersions) setDieAtTicks(on bool) {
	v.shared.mu.Lock()
	defer v.shared.mu.Unlock()
	v.shared.dieAtTicks = on
}

// expectHaltedAtTick checks that the replica stays halted and starts no more machines.
func (v *twoVersions) expectHaltedAtTick(when string, sum uint64) {
	v.t.Helper()
	synctest.Wait()
	made, _ := v.shared.machines()
	time.Sleep(time.Hour)
	now, _ := v.shared.machines()
	m := v.g.Status().Machine
	if h := m.Halted; now != made || m.State != "halted" || v.staleSum() != sum || h == nil || !h.Tick || h.Number != 3 || h.File != "" {
		v.t.Fatalf("%s: %d more machines, %+v, %+v", when, now-made, m, m.Halted)
	}
	if _, err := v.add(1, service.Session{}); !errors.Is(err, engine.ErrHalted) || !strings.Contains(err.Error(), "dies on the tick before command 3; see") {
		v.t.Errorf("%s: %v", when, err)
	}
}

// If every machine dies on a tick, an upgrade lets the group continue. The newer version
// must then execute the tick, although the tick comes before the upgrade in the log.
func TestResolveHaltAtATickByUpgrade(t *testing.T) {
	for _, created := range []int{level.Min, level.NewTickTimes} {
		resolveHaltAtATickByUpgrade(t, created)
	}
}

func resolveHaltAtATickByUpgrade(t *testing.T, created int) {
	synctest.Test(t, func(t *testing.T) {
		v := newHaltedAtTick(t, false, func(r *rig) { r.cfg.CreatedLevel = created })
		v.close()
		v.open()
		v.expectHaltedAtTick("after a restart", 11)
		if err := v.g.Resolve(t.Context(), service.Resolution{At: 2, Upgrade: "sum@2"}); !errors.Is(err, engine.ErrConflict) {
			t.Errorf("resolution for another command: %v", err)
		}
		v.second.dieAtTicks = true
		if err := v.try("sum@2", 3); err == nil || !strings.Contains(err.Error(), "dies on the tick before command 3 as well: time is up") {
			t.Errorf("a version that also dies: %v", err)
		}
		v.second.dieAtTicks = false
		if err := v.try("sum@2", 3); err != nil {
			t.Error(err)
		}
		if err := v.g.Resolve(t.Context(), service.Resolution{At: 3, Upgrade: "sum@2"}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		// It gets the tick in the trial and after Resolve. The leader may then propose a newer one.
		if ticks := v.second.ticked; len(ticks) < 2 || ticks[1] != ticks[0] || slices.Contains(ticks[2:], ticks[0]) {
			t.Errorf("the new machine got ticks at %v", ticks)
		}
		v.expectAdd(1, 13)
		for range 2 {
			time.Sleep(time.Hour)
			v.expectMachine("resolved, after a restart", 13, "sum@2", "running")
			v.close()
			v.open()
		}
	})
}

// After a skipped tick the group's time continues. The machine keeps its version, and gets the next
// tick.
func TestSkipPoisonTick_extended(t *testing.T) {
	for _, durable := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			v := newHaltedAtTick(t, durable)
			first := v.g.Status().Machine.Halted.Position
			if err := v.g.Resolve(t.Context(), service.Resolution{At: 3, Skip: true}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Hour)
			v.expectHaltedAtTick("at the next tick", 11)
			if next := v.g.Status().Machine.Halted.Position; next <= first {
				t.Errorf("halted at %d, and then at %d", first, next)
			}
			v.setDieAtTicks(false)
			if err := v.g.Resolve(t.Context(), service.Resolution{At: 3, Skip: true}); err != nil {
				t.Fatal(err)
			}
			v.expectAdd(1, 12)
			for range 2 {
				time.Sleep(time.Hour)
				v.expectMachine("repaired, after a restart", 12, "", "running")
				if s := v.g.Status(); len(s.Skipped) != 0 {
					t.Errorf("no command was skipped: %v", s.Skipped)
				}
				v.close()
				v.open()
			}
		})
	}
}

package replica

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// All times in this file are virtual.

func TestTicksComeAtTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var due int64
		r := newRig(t, func(r *rig) {
			r.cfg.Dir, r.shared.ticks = "", true
			r.shared.due = func(fsm.Entry) int64 { return due }
		})
		for _, after := range []time.Duration{time.Millisecond, 100 * time.Millisecond, 20 * time.Millisecond, time.Hour} {
			due = time.Now().Add(24 * time.Hour).UnixNano() // the leader sleeps for this one, until the next command brings an earlier one
			r.mustAdd(1, service.Session{})
			synctest.Wait()
			due = time.Now().Add(after).UnixNano()
			r.mustAdd(1, service.Session{})
			time.Sleep(after - time.Microsecond)
			if wantQuiet := after > quietAfter; wantQuiet && !r.g.Quiet() {
				t.Error("a distant deadline keeps the leader busy")
			}
			time.Sleep(tickGap + time.Microsecond)
			synctest.Wait()
			if late := time.Duration(r.shared.ticked[len(r.shared.ticked)-1] - due); late < 0 || late > tickGap {
				t.Errorf("the tick for a deadline after %s is %s late", after, late)
			}
		}
	})
}

func TestLinearizableReadsSeeARecentTime(t *testing.T) {
	for _, c := range []struct {
		name        string
		level       service.Consistency
		ignoresTime bool
		short       bool
		fresh       bool
	}{
		{name: "linearizable", fresh: true},
		{name: "stale", level: service.Stale},
		{name: "the machine ignores the time", ignoresTime: true},
		{name: "no room", short: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				r := newRig(t, func(r *rig) {
					r.cfg.Dir, r.shared.ticks, r.shared.ignoresTime = "", true, c.ignoresTime
					r.cfg.Shortages = func() []service.Shortage {
						if c.short && time.Since(began) > 30*time.Second {
							return []service.Shortage{{Node: r.cfg.Self, Room: service.Room{Resource: service.Disk}}}
						}
						return nil
					}
				})
				r.mustAdd(1, service.Session{})
				time.Sleep(time.Minute)
				synctest.Wait()
				before, ages := len(r.shared.ticked), make(chan time.Duration)
				const readers = 20
				for range readers {
					go func() {
						a, err := r.g.Query(t.Context(), service.ReadQuery{Consistency: c.level})
						if err != nil {
							t.Error(err)
						}
						ages <- time.Since(a.Time)
					}()
				}
				for range readers {
					if age := <-ages; (age <= queryTimeAge) != c.fresh {
						t.Errorf("the time is %s old", age)
					}
				}
				if ticks := len(r.shared.ticked) - before; ticks > 1 || (ticks == 1) != c.fresh {
					t.Errorf("the reads have caused %d ticks", ticks)
				}
			})
		})
	}
}

package raftengine

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const watchLimit = time.Second

// watchRig is a stallWatch in virtual time.
type watchRig struct {
	*stallWatch
	t       *testing.T
	changes atomic.Int64
}

func withWatch(t *testing.T, f func(t *testing.T, w *watchRig)) {
	synctest.Test(t, func(t *testing.T) {
		w := &watchRig{t: t}
		w.stallWatch = newStallWatch(watchLimit, func() { w.changes.Add(1) })
		defer w.stop()
		f(t, w)
	})
}

// expect lets time pass. Then it checks the oldest call's age, and how often the watch has changed between healthy and stalled.
func (w *watchRig) expect(after, age time.Duration, changes int64) {
	w.t.Helper()
	time.Sleep(after)
	synctest.Wait()
	if got, stalled := w.stalledFor(); got != age || stalled != (changes%2 == 1) || w.changes.Load() != changes {
		w.t.Errorf("age %s, stalled %v, %d changes; want age %s and %d changes", got, stalled, w.changes.Load(), age, changes)
	}
}

func TestHangIsNoticedAmongOtherCalls(t *testing.T) {
	withWatch(t, func(t *testing.T, w *watchRig) {
		earlier, hanging := w.begin(), w.begin()
		w.end(w.begin())
		w.end(earlier)
		w.expect(watchLimit/2, watchLimit/2, 0)
		later := w.begin() // takes the place before the hanging call
		w.expect(watchLimit/2, watchLimit, 1)
		w.end(later)
		w.expect(0, watchLimit, 1)
		first, second := w.begin(), w.begin()
		w.expect(2*watchLimit, 3*watchLimit, 1)
		w.end(hanging)
		w.end(first)
		w.expect(0, 2*watchLimit, 1)
		w.end(second)
		w.expect(0, 0, 2)
		if w.count() != 1 {
			t.Errorf("%d stalls were counted", w.count())
		}
	})
}

func TestIdleWatchCostsNothing(t *testing.T) {
	withWatch(t, func(t *testing.T, w *watchRig) {
		for range 10 {
			w.end(w.begin())
		}
		w.expect(watchLimit, 0, 0)
		if runs := w.timer.Stop(); runs || len(w.began) != 1 {
			t.Errorf("its timer runs: %v; it has %d places for calls", runs, len(w.began))
		}
	})
}

func TestStoppedWatchReportsNothing(t *testing.T) {
	withWatch(t, func(t *testing.T, w *watchRig) {
		w.stop()
		w.begin()
		if w.timer.Stop() {
			t.Fatal("its timer runs")
		}
		time.Sleep(watchLimit)
		w.checkAge() // the timer may have fired just before the stop
		w.expect(0, watchLimit, 0)
	})
}

package memlimit

import (
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestRoomForSnapshotFollowsTheState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var state, snapshot, garbage, collections int64
		c := &Child{size: func() int64 { return (state + snapshot + garbage) * mib }, estimate: estimate{copies: 1}}
		c.collect = func() { garbage, collections = 0, collections+1 }
		expect := func(when string, room, outstanding, collected int64) {
			t.Helper()
			time.Sleep(time.Minute)
			c.review(room * mib)
			synctest.Wait()
			if got := c.outstanding() / mib; got != outstanding || collections != collected {
				t.Errorf("%s: %d MiB after %d collections, want %d after %d", when, got, collections, outstanding, collected)
			}
		}
		state, garbage = 80, 60
		c.Changed()
		expect("with plenty of room", 1000, 0, 0)
		expect("garbage is no state", 100, 90, 1)
		expect("while idle", 100, 90, 1)

		done := c.Copying()
		snapshot = 80
		expect("a capture uses its room", 20, 10, 1)
		released := c.Captured()
		done()
		expect("a snapshot is no state", 20, 10, 2)
		state = 96
		c.Changed()
		expect("growth beside a snapshot", 4, 28, 3)
		released(80 * mib)
		released(0)
		snapshot, garbage = 0, 80
		expect("after the snapshot", 4, 108, 4)

		c.Copying()()
		snapshot = 192
		c.Captured()(192 * mib)
		snapshot = 0
		expect("JSON of twice the state's size", 4, 216, 5)
		state, garbage = 16, 80
		c.Changed()
		expect("after a delete", 4, 36, 6)

		c.collect = func() { c.Copying(); snapshot = 30 }
		c.Changed()
		expect("a capture begins during a collection", 4, 6, 6)
	})
}

func TestOnlySharedLimitsKeepRoomForSnapshots(t *testing.T) {
	own, container := Limit{"own", 200 * mib, 0, false}, Limit{"container", 512 * mib, 100 * mib, true}
	if r := tightest([]Limit{own}, 0, 150*mib); r.Reserve != 50*mib || r.ForSnapshots != 0 {
		t.Errorf("%+v", r)
	}
	if r := tightest([]Limit{own, container}, 0, 150*mib); r != (Room{container, 412 * mib, 278 * mib, 150 * mib}) {
		t.Errorf("%+v", r)
	}
	for held, want := range map[int64]int64{0: 284, 320: 356} {
		if got := share([]Limit{own, container}, usage{held: held * mib}, LeastReserve) / mib; got != want {
			t.Errorf("a runtime with %d MiB may grow to %d, want %d", held, got, want)
		}
	}
}

func TestConfinementEndsWithItsLastHolder(t *testing.T) {
	if OfSystem() == 0 {
		t.Skip("this system tells no limits")
	}
	const usual = 1 << 62
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(usual))
	defer runtime.KeepAlive(make([]byte, 2*smallChild))
	first, second := Confine(), Confine()
	adjustConfinement()
	first()
	during := debug.SetMemoryLimit(-1)
	second()
	adjustConfinement()
	if after := debug.SetMemoryLimit(-1); during == usual || after != usual {
		t.Errorf("the limit is %d, and then %d", during, after)
	}
}

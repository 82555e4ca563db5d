package memlimit

import (
	"runtime"
	"runtime/debug"
	"testing"
	"time"
)

const mib = 1 << 20

func TestTightest(t *testing.T) {
	own, computer := Limit{"own", 400 * mib, 0, false}, Limit{"computer", 64000 * mib, 63700 * mib, true}
	for _, c := range []struct {
		limits []Limit
		want   Room
	}{
		{nil, Room{}},
		{[]Limit{{"computer", 64000 * mib, 0, true}, own}, Room{own, 300 * mib, 100 * mib, 0}},
		{[]Limit{own, computer}, Room{computer, 200 * mib, 128 * mib, 0}}, // not a share of what others use
	} {
		if got := tightest(c.limits, 100*mib, 0); got != c.want {
			t.Errorf("%v: got %v, want %v", c.limits, got, c.want)
		}
	}
}

func TestMustCollect(t *testing.T) {
	for _, c := range []struct {
		free, allocated int64
		rested, want    bool
	}{
		{150, 100, true, false}, {150, 101, false, true}, {99, 0, true, true}, {0, 50, false, false}, {0, 51, false, true},
	} {
		if got := mustCollect(Room{Limit{Bytes: 400}, c.free, 100, 0}, c.allocated, c.rested); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

// own calls OwnProcess for one test, under the given GOMEMLIMIT.
func own(t *testing.T, env string) {
	t.Setenv("GOMEMLIMIT", env)
	t.Cleanup(func() { owned.Store(false); steers.Store(false) })
	OwnProcess()
}

func TestMeasureFollowsTheHeap(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(32 * mib))
	data := make([]byte, 30*mib)
	if r := Measure(); r.Name == "GOMEMLIMIT" {
		t.Errorf("the soft limit of a program with a node inside counts: %+v", r)
	}
	own(t, "32MiB")
	collector.restsUntil = time.Time{}
	if r := Measure(); r.left() >= 0 {
		t.Errorf("with the data: %+v", r)
	}
	runtime.KeepAlive(data)
	collector.restsUntil = time.Time{}
	if r := Measure(); r.left() < 0 {
		t.Errorf("without the data, and without a new allocation: %+v", r)
	}
}

func TestRuntimeFollowsTheLimit(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(1 << 62))
	limit := lowest(ofSystem())
	if limit == 0 {
		t.Skip("this system tells no limits")
	}
	own(t, "")
	if got := debug.SetMemoryLimit(-1); got >= limit {
		t.Errorf("the runtime's limit is %d, under a limit of %d", got, limit)
	}
	steer([]Limit{{Bytes: 40 * mib}}, usage{}, 0) // as if the limit had been so low until now
	Measure()
	if got := debug.SetMemoryLimit(-1); got <= 40*mib {
		t.Errorf("the runtime's limit stays at %d, under a limit of %d", got, limit)
	}
	for _, l := range All() {
		if l.Name == "GOMEMLIMIT" {
			t.Errorf("an operator is told to raise %s, which is not set", l.Name)
		}
	}
}

func TestGarbageLeavesAddressSpaceForLargeObjects(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(1 << 62))
	own(t, "")
	for _, c := range []struct{ limit, held, want int64 }{
		{500, 0, 308},
		{200, 0, 100},
		{500, 320, 356}, // some garbage is always allowed
		{2000, 0, 1699},
	} {
		steer([]Limit{{Name: "ulimit -d", Bytes: c.limit * mib}}, usage{held: c.held * mib}, 0)
		if got := debug.SetMemoryLimit(-1) / mib; got < c.want || got > c.want+1 {
			t.Errorf("%+v: the runtime's limit is %d MiB", c, got)
		}
	}
}

package compare

import (
	"math"
	"testing"
	"time"
)

// timeline returns a timeline. The argument "before" is the number of ticks before the fault, and
// "done" has the number of answers in each tick.
func timeline(before int, done ...int64) (ticks []Tick) {
	for i, n := range done {
		ticks = append(ticks, Tick{AtS: float64(i-before) * tickS, Done: n})
	}
	return ticks
}

func steady(n int, done int64) (out []int64) {
	for range n {
		out = append(out, done)
	}
	return out
}

func TestDipOfATimeline(t *testing.T) {
	calm := steady(20, 100)
	for _, c := range []struct {
		what         string
		after        []int64
		dip, seconds float64
	}{
		{"nothing happens", steady(10, 100), 0, 0},
		{"a gap of half a second", append(steady(5, 0), steady(10, 100)...), 1, 0.6},
		{"a permanent drop by a third", steady(10, 66), 0.34, 1},
		{"a peak after the gap", []int64{0, 0, 0, 400, 100, 100}, 1, 0.2},
		{"one low tick", []int64{100, 85, 100, 100}, 0.15, 0},
		{"no ticks after the fault", nil, 0, 0},
	} {
		dip, seconds := dipOf(timeline(20, append(append([]int64{}, calm...), c.after...)...))
		if math.Abs(dip-c.dip) > 1e-9 || math.Abs(seconds-c.seconds) > 1e-9 {
			t.Errorf("%s: a dip of %.2f for %.1f s, expected %.2f for %.1f s", c.what, dip, seconds, c.dip, c.seconds)
		}
	}
	if dip, seconds := dipOf(timeline(20, steady(30, 0)...)); dip != 0 || seconds != 0 {
		t.Errorf("a dip without any throughput before the fault: %v, %v", dip, seconds)
	}
}

func TestOutageBetweenAnswers(t *testing.T) {
	o := &observer{}
	began := time.Now()
	o.answered(began, began, true)
	o.markFault()
	at := func(ms int) time.Time { return o.faultAt.Add(time.Duration(ms) * time.Millisecond) }
	near := func(what string, s float64, ms int) {
		t.Helper()
		if math.Abs(s-float64(ms)/1000) > 1e-6 {
			t.Errorf("%s: %.4f s, expected %d ms", what, s, ms)
		}
	}
	o.answered(at(-5), at(3), true) // began before the fault
	if first, silence := o.outage(at(50)); first >= 0 {
		t.Errorf("a write that began before the fault counts as the first after it: %v", first)
	} else {
		near("silence that has not ended", silence, 47)
	}
	o.placed = at(10)
	o.answered(at(8), at(20), true)    // began before the fault took effect
	o.answered(at(30), at(100), false) // a read
	o.answered(at(40), at(400), true)
	o.answered(at(400), at(500), true)
	first, silence := o.outage(at(510))
	near("the next write", first, 400)
	near("silence", silence, 300)
}

func TestALatePauseIsNotMissed(t *testing.T) {
	o := &observer{late: true}
	o.markFault()
	at := func(ms time.Duration) time.Time { return o.faultAt.Add(ms * time.Millisecond) }
	o.answered(at(1), at(2), true)
	o.answered(at(3), at(300), false)
	o.answered(at(3), at(502), true)
	if pause, _ := o.outage(at(502)); pause != 0.5 || o.pauseFrom != 2*time.Millisecond {
		t.Errorf("the pause is %g s from %s", pause, o.pauseFrom)
	}
}

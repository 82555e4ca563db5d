package slowdisk

import (
	"testing"
	"time"
)

func at(second int) time.Time { return time.Unix(int64(second), 0) }

func TestDifferenceMustLast(t *testing.T) {
	for name, c := range map[string]struct {
		atTen func(*Pacer)
		from  int
	}{
		"steady":           {func(*Pacer) {}, 15},
		"the other slows":  {func(p *Pacer) { p.Compare(at(10), time.Second, "b", 600*time.Millisecond) }, 25},
		"a third one does": {func(p *Pacer) { p.Compare(at(10), time.Second, "c", time.Second) }, 15},
		"this one is fast": {func(p *Pacer) { p.IsSlow(time.Millisecond, time.Second) }, 25},
	} {
		var p Pacer
		for second := range 30 {
			if second == 10 {
				c.atTen(&p)
			}
			if got := p.Compare(at(second), time.Second, "b", 0); got != (second >= c.from) {
				t.Errorf("%s: %v after %d s", name, got, second)
			}
		}
		if p.Compare(at(60), time.Second, "b", 0) {
			t.Errorf("%s: old comparisons count", name)
		}
	}
}

func TestFewAtATimeAndAPauseAfterFailures(t *testing.T) {
	var p Pacer
	begin := func(second int, want bool) {
		t.Helper()
		if p.Begin(at(second)) != want {
			t.Fatalf("after %d s, want %v", second, want)
		}
	}
	begin(0, true)
	begin(0, true)
	begin(0, false)
	p.End(at(0), false)
	p.End(at(0), false)
	begin(9, false)
	begin(10, true)
	p.End(at(10), false)
	begin(29, false)
	begin(30, true)
	p.End(at(30), true)
	begin(30, true)
	p.End(at(30), false)
	begin(40, true)
}

package health_test

import (
	"math"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
)

func second(s int) time.Time { return time.Unix(1e9+int64(s), 0) }

func TestProbationBeginsAtTheSecondOutageAndDoubles(t *testing.T) {
	var o health.Outages
	for i, want := range []time.Duration{0, 30, 60, 120, 240, 480, 600, 600} {
		ended := second(20*i + 5)
		o = o.Merge(health.Outage(second(20*i), ended))
		if got := o.Probation(ended); got != want*time.Second {
			t.Errorf("after outage %d: %s", i+1, got)
		}
		if got := o.Probation(ended.Add(want * time.Second)); got != 0 {
			t.Errorf("after probation %d: %s", i+1, got)
		}
	}
}

func TestOutagesAreMerged(t *testing.T) {
	outage := func(began, ended int) health.Outages { return health.Outage(second(began), second(ended)) }
	twice := outage(0, 5).Merge(outage(10, 15))
	for name, c := range map[string]struct {
		a, b health.Outages
		want time.Duration // of the probation
	}{
		"seen by two nodes":             {outage(0, 5), outage(2, 6), 0},
		"ten minutes apart":             {outage(0, 5), outage(605, 610), 30},
		"more than that":                {outage(0, 5), outage(606, 610), 0},
		"ten minutes after a probation": {twice, outage(645, 650), 60},
		"the second, seen by another":   {twice, outage(11, 16), 30},
		"the first, seen by another":    {twice, outage(1, 6), 30},
		"a narrow link":                 {health.Outages{}, health.GaveWay(second(0), second(0)), 30},
		"that stays narrow":             {health.GaveWay(second(0), second(0)), health.GaveWay(second(0), second(900)), 30},
		"and is narrow again":           {health.GaveWay(second(0), second(0)), health.GaveWay(second(60), second(60)), 60},
	} {
		got := c.a.Merge(c.b)
		if left := got.Probation(got.Ended); left != c.want*time.Second {
			t.Errorf("%s: %s", name, left)
		}
		if c.b.Merge(c.a) != got || got.Merge(c.a) != got || got.Merge(c.b) != got {
			t.Errorf("%s: the order of merges, or a repeated one, matters", name)
		}
	}
}

func TestOutagesTravelAsAges(t *testing.T) {
	sent := health.GaveWay(second(0), second(5)).Report("a", second(15))
	if got, want := health.ReadOutages(sent, second(1015)), health.GaveWay(second(1000), second(1005)); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	absurd := health.ReadOutages(service.Outages{Count: math.MaxInt, Began: -time.Hour, Ended: -time.Hour}, second(0))
	if got := absurd.Probation(second(0)); got != 10*time.Minute {
		t.Errorf("a report from the future gives a probation of %s", got)
	}
}

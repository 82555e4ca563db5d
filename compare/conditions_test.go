package compare

import (
	"context"
	"math"
	"strings"
	"testing"
	"time"
)

// A contestant that ignored the conditions would seem much faster than the others.
func TestContestantsMustApplyTheConditions(t *testing.T) {
	other := Contestant{Engine: Engine{Name: "other"}, Start: func(context.Context, string, Work) (Cluster, error) { return nil, nil }}
	for _, w := range []Work{{RTTus: 1000}, {LossPercent: 1}, {SyncUS: 1000}, {IOPS: 100}, {TLS: true}} {
		for _, x := range []Contestant{other, Etcd{Name: "etcd"}.Contestant()} {
			c := Config{Contestants: []Contestant{x}, Work: w}
			if err := c.fill(); err == nil || !strings.Contains(err.Error(), "unfair") {
				t.Errorf("%s with %q: %v", x.Name, w.Conditions(), err)
			}
		}
	}
	c := Config{Contestants: []Contestant{other}, Work: Work{Arrivals: Random}, Auto: true}
	if err := c.fill(); err != nil {
		t.Errorf("arrivals need nothing of a contestant: %v", err)
	}
}

func TestBaselineNeedsTheSameConditions(t *testing.T) {
	result := func(w Work) *Result {
		w, err := w.check()
		if err != nil {
			t.Fatal(err)
		}
		return &Result{Format: Format, Work: w}
	}
	old := result(Work{})
	if _, err := Baseline(old, result(Work{Arrivals: Steady})); err != nil {
		t.Errorf("a result from before there were conditions: %v", err)
	}
	for _, w := range []Work{{RTTus: 1000}, {LossPercent: 1}, {SyncUS: 1000}, {IOPS: 100}, {TLS: true}, {Arrivals: Random}} {
		if _, err := Baseline(old, result(w)); err == nil {
			t.Errorf("%q was compared with loopback", w.Conditions())
		}
	}
}

func TestLeast(t *testing.T) {
	for name, c := range map[string]struct {
		work        Work
		durability  string
		write, read float64
	}{
		"loopback":    {Work{TLS: true, LossPercent: 1, ReadLevel: "linearizable"}, "disk", 0, 0},
		"far":         {Work{RTTus: 20_000, SyncUS: 1000, ReadLevel: "linearizable"}, "disk", 21_100, 20_000},
		"in memory":   {Work{RTTus: 20_000, SyncUS: 1000}, "memory", 20_000, 0},
		"stale reads": {Work{RTTus: 20_000, ReadLevel: "stale"}, "disk", 20_100, 0},
		"slow disk":   {Work{SyncUS: 1000, ReadLevel: "linearizable"}, "disk", 1100, 0},
	} {
		write, read := least(c.work, Host{FastestSyncUS: 100}, Engine{Settings: map[string]string{"durability": c.durability}})
		if write != c.write || read != c.read {
			t.Errorf("%s: %g and %g, expected %g and %g", name, write, read, c.write, c.read)
		}
	}
}

// The finding is about the greatest rate that all engines kept up with.
func TestAgainstLeast(t *testing.T) {
	load := func(engine string, rate, reached, writeUS float64) Load {
		return Load{Engine: engine, Rate: rate, LeastWriteUS: 20_000, LeastReadUS: 10_000, Rounds: []Round{{
			Reached: reached, Writes: &Latency{P50us: writeUS, P99us: 2 * writeUS}, Reads: &Latency{P50us: 11_000, P99us: 12_000},
		}}}
	}
	r := &Result{Work: Work{RTTus: 10_000, SyncUS: 10_000, Arrivals: Random}, Engines: []Engine{{Name: "a"}, {Name: "b"}}, Loads: []Load{
		load("b", 9000, 0.5, 900_000), load("b", 300, 1, 30_000), load("b", 100, 1, 25_000),
		load("a", 9000, 1, 40_000), load("a", 300, 1, 21_000), load("a", 100, 1, 20_000),
	}}
	var table strings.Builder
	if err := Table(&table, r, nil); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"Conditions: a round trip of 10 ms between nodes, 10 ms added to each sync, arrivals at random.",
		"300 a second, writes a 20 ms 21 ms 1.05 42 ms 2.10 b 20 ms 30 ms 1.50 60 ms 3.00 300 a second, reads",
		"At 300 a second, the median write takes 1.05 times the least possible on a and 1.50 times on b; the median read takes 1.10 times",
	} {
		if !strings.Contains(strings.Join(strings.Fields(table.String()), " "), want) {
			t.Errorf("%q is missing:\n%s", want, &table)
		}
	}
}

// Random gaps have the rate's mean, and a deviation as large as that mean.
func TestArrivals(t *testing.T) {
	const rate, n = 1000, 50_000
	for arrivals, deviation := range map[string]float64{"": 0, Random: 1} {
		s, twin := newSchedule(rate, arrivals, "seed"), newSchedule(rate, arrivals, "seed")
		var last time.Duration
		squares := 0.0
		for range n {
			due := s.advance()
			if due != twin.advance() || due < last {
				t.Fatalf("arrivals %q: %v follows %v, or another engine gets another time", arrivals, due, last)
			}
			squares, last = squares+math.Pow((due-last).Seconds()*rate-1, 2), due
		}
		if mean, got := last.Seconds()*rate/n, math.Sqrt(squares/n); math.Abs(mean-1) > 0.02 || math.Abs(got-deviation) > 0.03 {
			t.Errorf("arrivals %q: the gaps have a mean of %g and a deviation of %g", arrivals, mean, got)
		}
	}
}

// Neither the last answers' round trip nor a few arrivals less make an engine miss its rate.
func TestReached(t *testing.T) {
	const ms = time.Millisecond
	leeway := Work{RTTus: 80_000}.leewayWithLoss()
	for name, c := range map[string]struct {
		started, done int64
		nextS         float64
		last          time.Duration
		kept          bool
	}{
		"far away":           {1500, 1500, 5.001, 5100 * ms, true},
		"few arrivals":       {1400, 1400, 5.01, 5100 * ms, true},
		"a backlog":          {1500, 1500, 5.001, 5600 * ms, false},
		"no worker was free": {1400, 1400, 4.7, 5100 * ms, false},
		"failures":           {1500, 1400, 5.001, 5100 * ms, false},
	} {
		s := &schedule{rate: 300, started: c.started, nextS: c.nextS}
		if got := s.reached(c.done, 5000*ms, c.last, leeway); (got >= keptMin) != c.kept || got > 1 {
			t.Errorf("%s: reached %g", name, got)
		}
	}
}

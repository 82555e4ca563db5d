package bench

import (
	"math/rand/v2"
	"testing"
	"time"
)

func TestLatencies(t *testing.T) {
	all, random := newLatencies(), rand.New(rand.NewPCG(1, 2))
	const clients, count = 40, 10_000
	for i := range count { // latencies from 1 to 10,000 µs, each from a random client
		all.add(random.IntN(clients), time.Duration(i+1)*time.Microsecond)
	}
	got := all.round(2 * time.Second)
	near := func(d, want time.Duration) bool { return (d - want).Abs() <= want/50 }
	if got.ops != count || got.rate != count/2 || !near(got.p50, 5*time.Millisecond) || !near(got.p99, 9900*time.Microsecond) {
		t.Errorf("got %+v", got)
	}
	all = newLatencies()
	all.add(0, 1<<62) // longer than a histogram can record
	if got := all.round(time.Second); got.ops != 1 || got.p99 < latencyMax*49/50 {
		t.Errorf("got %+v", got)
	}
}

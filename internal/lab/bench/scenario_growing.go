package bench

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"
)

// Growing measures an engine while its log grows and needs new files. Each round begins with a new
// group. Besides the rate and the p99, Growing prints the rate of the slowest 100 ms, because
// preparing a new file must not delay the commands.
func Growing(b *testing.B, e Engine, clients ...int) {
	rounds, length := roundsOf(b)
	for range b.N {
		for _, n := range clients {
			var rates, slowest, p99 []float64
			for i := range rounds + 1 {
				r, least := growingRound(b, e, n, length)
				if i == 0 {
					continue // the first round is a warm-up
				}
				rates, slowest, p99 = append(rates, r.rate), append(slowest, least), append(p99, float64(r.p99.Microseconds())/1e3)
			}
			printResult("%s, %d clients, a growing log: %s commands a second, in the slowest 100 ms %s; p99 %s ms",
				e, n, rangeOf(rates), rangeOf(slowest), rangeOf(p99))
		}
	}
}

// growingRound also returns the rate of the slowest 100 ms.
func growingRound(b *testing.B, e Engine, clients int, length time.Duration) (r round, slowest float64) {
	const window = 100 * time.Millisecond
	s := e.start(b, EnginesConfig{})
	done := make([]int64, length/window+1)
	r = drive(b, s, clients, Commands(CommandBytes), func(d time.Duration) bool {
		atomic.AddInt64(&done[min(int(d/window), len(done)-1)], 1)
		return d >= length
	})
	for _, n := range s.nodes {
		s.must(n.stop())
	}
	return r, float64(slices.Min(done[:max(1, len(done)-1)])) / window.Seconds()
}

package bench

import (
	"testing"
	"time"
)

// Frozen pauses a follower, which runs in its own process. The environment variable
// BENCH_FREEZE sets the length of the pause; the default is 30s. Frozen prints the clients'
// latency before, during and after the pause, and the largest size of the leader's heap.
func Frozen(b *testing.B, e Engine, clients int) {
	length := envDuration(b, "BENCH_FREEZE", 30*time.Second)
	for range b.N {
		s := e.start(b, EnginesConfig{Apart: true})
		during(b, s, clients, func() { time.Sleep(time.Second) }) // warm-up
		before, heapBefore := s.watched(clients, length/3)
		victim := s.follower().(*remoteMember).process()
		s.must(freeze(victim))
		frozen, heapFrozen := s.watched(clients, length)
		s.must(thaw(victim))
		level := timed(func() { s.must(s.Level()) })
		after, _ := s.watched(clients, length/3)
		ratio := float64(frozen.p99) / float64(before.p99)
		printResult("A follower frozen for %s, %s, %d clients: p99 %s before, %s meanwhile (ratio %.2f), %s after; %s, %s, %s op/s; heap of the leader's process at most %d MiB before, %d MiB meanwhile; the follower had caught up %s after it was resumed",
			length, e, clients, short(before.p99), short(frozen.p99), ratio, short(after.p99),
			thousands(before.rate), thousands(frozen.rate), thousands(after.rate), heapBefore/mib, heapFrozen/mib, short(level))
		b.ReportMetric(ratio, "p99-ratio")
		b.ReportMetric(float64(heapFrozen)/mib, "heap-MiB")
	}
}

// watched lets clients write for the given time. It returns their measurements and the
// largest size of the heap.
func (s *Engines) watched(clients int, length time.Duration) (round, uint64) {
	peak := heapPeak()
	r := drive(s.b, s, clients, Commands(CommandBytes), after(length))
	return r, peak()
}

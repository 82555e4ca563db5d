package bench

import (
	"testing"
	"time"
)

// Allocations counts the leader's heap allocations per command. The followers run in their
// own processes, but the clients run in the leader's process. Allocations measures the
// clients' part with a target that does nothing, and subtracts it.
func Allocations(b *testing.B, e Engine, clients ...int) {
	s := e.start(b, EnginesConfig{Apart: true})
	_, length := roundsOf(b)
	for range b.N {
		for _, n := range clients {
			during(b, s, n, func() { time.Sleep(length / 2) }) // warm-up, in which pools and buffers reach their final size
			objects, bytes, ops := s.allocations(s, n, length)
			none, noneBytes, _ := s.allocations(nothing{}, n, length)
			printResult("Allocations a command in the leader's process, %s, %d clients: %.2f objects and %.0f bytes (in all %.2f and %.0f, of which the loop that drives it %.2f and %.0f), over %s commands",
				e, n, objects-none, bytes-noneBytes, objects, bytes, none, noneBytes, thousands(float64(ops)))
			b.ReportMetric(objects-none, "allocs/command")
		}
	}
}

func (s *Engines) allocations(t Target, clients int, length time.Duration) (objects, bytes float64, ops int) {
	const counted, sized = "/gc/heap/allocs:objects", "/gc/heap/allocs:bytes"
	o, n := sample(counted), sample(sized)
	r := drive(s.b, t, clients, Commands(CommandBytes), after(length))
	return float64(sample(counted)-o) / float64(r.ops), float64(sample(sized)-n) / float64(r.ops), r.ops
}

// A target of type nothing returns at once.
type nothing struct{}

func (nothing) Apply([]byte) error { return nil }

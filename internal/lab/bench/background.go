package bench

import (
	"runtime/metrics"
	"sync/atomic"
	"testing"
	"time"
)

// background starts clients that write. The first returned function tells them to stop. The
// second waits until they have stopped, and returns their measurements.
func background(b *testing.B, t Target, clients int) (stop func(), wait func() round) {
	var ended atomic.Bool
	var r round
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		r, err = tryDrive(t, clients, Commands(CommandBytes), func(time.Duration) bool { return ended.Load() })
	}()
	return func() { ended.Store(true) }, func() round {
		b.Helper()
		<-done
		if err != nil {
			b.Fatal(err)
		}
		return r
	}
}

// The function "during" lets clients write while f runs, and returns their measurements.
func during(b *testing.B, t Target, clients int, f func()) round {
	b.Helper()
	stop, wait := background(b, t, clients)
	defer stop()
	f()
	stop()
	return wait()
}

// heapPeak measures the heap until the returned function is called. That function returns the
// largest total size of the heap's objects.
func heapPeak() (stop func() uint64) {
	ended, peak := make(chan struct{}), make(chan uint64)
	go func() {
		var most uint64
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				most = max(most, sample("/memory/classes/heap/objects:bytes"))
			case <-ended:
				peak <- most
				return
			}
		}
	}()
	return func() uint64 { close(ended); return <-peak }
}

// sample reads one metric of the Go runtime.
func sample(name string) uint64 {
	s := []metrics.Sample{{Name: name}}
	metrics.Read(s)
	return s[0].Value.Uint64()
}

const mib = 1 << 20

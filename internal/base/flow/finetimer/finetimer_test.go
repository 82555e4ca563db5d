package finetimer_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/finetimer"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestFollowsTheClockOfABubble(t *testing.T) {
	for _, d := range []time.Duration{0, 300 * time.Microsecond, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			finetimer.Sleep(d)
			if took := time.Since(began); took != d {
				t.Errorf("a sleep of %v took %v", d, took)
			}
		})
	}
}

// BenchmarkLateness reports by how much a sleep is too long.
func BenchmarkLateness(b *testing.B) {
	for name, sleep := range map[string]func(time.Duration){"plain": time.Sleep, "fine": finetimer.Sleep} {
		b.Run(name, func(b *testing.B) {
			var late []time.Duration
			for b.Loop() {
				d, began := time.Duration(100+len(late)*137%2400)*time.Microsecond, time.Now()
				sleep(d)
				late = append(late, time.Since(began)-d)
			}
			slices.Sort(late)
			b.ReportMetric(float64(late[len(late)/2].Microseconds()), "µs-late-p50")
			b.ReportMetric(float64(late[len(late)*9/10].Microseconds()), "µs-late-p90")
		})
	}
}

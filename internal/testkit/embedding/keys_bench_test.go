package embedding

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// BenchmarkKeys compares the rates of 256-byte commands with and without idempotency keys, on three nodes in one process.
// The two alternate, so that other load affects them alike. An iteration takes six seconds: use -benchtime 5x.
func BenchmarkKeys(b *testing.B) {
	for _, name := range []string{"raft", "vsr"} {
		for _, callers := range []int{64, 512} {
			b.Run(fmt.Sprintf("%s/callers=%d", name, callers), func(b *testing.B) {
				nodes, _ := threeTallies(b, name)
				got(0, nodes[0].Framework().SetLimits(b.Context(), "tally", service.Limits{KeySeconds: 1}))(b)
				var plain, keyed float64
				for b.Loop() {
					plain += commandRate(b, nodes[0], callers, func() string { return "" })
					keyed += commandRate(b, nodes[0], callers, func() string { return strconv.FormatUint(rand.Uint64(), 16) })
				}
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(plain/float64(b.N), "plain/s")
				b.ReportMetric(keyed/float64(b.N), "keyed/s")
				b.ReportMetric(100*keyed/plain, "%")
			})
		}
	}
}

// commandRate leaves out the first second, in which the table of keys fills or empties.
func commandRate(b *testing.B, n *diarchy.Node, callers int, key func() string) float64 {
	var running sync.WaitGroup
	defer running.Wait()
	busy, stop := context.WithCancel(b.Context())
	defer stop()
	var done atomic.Int64
	data := fmt.Appendf(nil, `"%254s"`, "")
	for range callers {
		running.Go(func() {
			for ctx := b.Context(); busy.Err() == nil; {
				_, err := n.Framework().Propose(ctx, "tally", service.Command{Data: data, Key: service.IdempotencyKey{Name: key()}})
				if err == nil {
					done.Add(1)
				} else if !errors.Is(err, engine.ErrBusy) {
					b.Error(err)
					stop()
				}
			}
		})
	}
	time.Sleep(time.Second)
	before, began := done.Load(), time.Now()
	time.Sleep(2 * time.Second)
	return float64(done.Load()-before) / time.Since(began).Seconds()
}

package embedding

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// A loudTally emits each command.
type loudTally struct{ fsm.Machine }

func newLoudTally(ctx context.Context) (fsm.Machine, error) {
	m, err := newTally(ctx)
	return loudTally{m}, err
}

func (loudTally) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "tally", Capabilities: fsm.Capabilities{Events: true}}, nil
}

func (m loudTally) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	err := m.Machine.Apply(ctx, b, results)
	for i, e := range b.Entries {
		results[i].Out = []fsm.Output{fsm.Event("counted", e.Data)}
	}
	return err
}

// consumerBench has the consumer "bench" of a group's leader.
type consumerBench struct {
	*testing.B
	node *diarchy.Node
}

func (b consumerBench) change(op service.ConsumerOp, event service.EventID) {
	change := service.ConsumerChange{Op: op, Consumer: "bench", Prefix: true, Event: event}
	if err := b.node.Framework().ChangeConsumer(b.Context(), "tally", change); err != nil {
		b.Error(err)
	}
}

// consume fetches and acknowledges one batch. It returns its size, and when it has arrived.
func (b consumerBench) consume(wait time.Duration) (int, time.Time) {
	d, err := b.node.Framework().FetchEvents(b.Context(), "tally", service.Fetch{Consumer: "bench", Wait: wait})
	arrived := time.Now()
	if err != nil {
		b.Error(err)
	} else if len(d.Events) > 0 {
		b.change(service.ConsumerAck, d.Events[len(d.Events)-1].ID)
	}
	return len(d.Events), arrived
}

// keepUp consumes until the result is called.
func (b consumerBench) keepUp(arrived func(time.Time)) (stop func()) {
	ctx, cancel := context.WithCancel(b.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil && !b.Failed() {
			if n, at := b.consume(100 * time.Millisecond); n > 0 {
				arrived(at)
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

func (b consumerBench) drainRate() float64 {
	for events, began := 0, time.Now(); ; {
		n, _ := b.consume(0)
		if n == 0 {
			return float64(events) / time.Since(began).Seconds()
		}
		events += n
	}
}

// latency is the median from a command's proposal to its event's arrival, so it includes the commit.
func (b consumerBench) latency() time.Duration {
	arrivals := make(chan time.Time, 1)
	defer b.keepUp(func(at time.Time) { arrivals <- at })()
	var took []time.Duration
	for range 100 {
		time.Sleep(10 * time.Millisecond)
		began := time.Now()
		got(b.node.Framework().Propose(b.Context(), "tally", service.Command{Data: []byte(`"x"`)}))(b)
		took = append(took, (<-arrivals).Sub(began))
	}
	slices.Sort(took)
	return took[len(took)/2]
}

// BenchmarkConsumers is like BenchmarkKeys, with and without a consumer. Each command emits its 256 bytes as an event.
func BenchmarkConsumers(b *testing.B) {
	for _, name := range []string{"raft", "vsr"} {
		for _, callers := range []int{64, 512} {
			b.Run(fmt.Sprintf("%s/callers=%d", name, callers), func(b *testing.B) {
				nodes, _ := threeOf(b, name, newLoudTally)
				c := consumerBench{b, nodes[0]}
				got(0, c.node.Framework().SetLimits(b.Context(), "tally", service.Limits{BacklogBytes: service.BacklogLimitMax}))(b)
				rate := func() float64 { return commandRate(b, c.node, callers, func() string { return "" }) }
				var plain, consumed float64
				for b.Loop() {
					plain += rate()
					c.change(service.ConsumerCreate, service.EventID{})
					stop := c.keepUp(func(time.Time) {})
					consumed += rate()
					stop()
					if behind := got(c.node.Framework().ListConsumers(b.Context(), "tally"))(b)[0].Age; behind > 200*time.Millisecond {
						b.Logf("the consumer is %s behind", behind)
					}
					c.change(service.ConsumerDelete, service.EventID{})
				}
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(plain/float64(b.N), "plain/s")
				b.ReportMetric(consumed/float64(b.N), "consumed/s")
				b.ReportMetric(100*consumed/plain, "%")
				c.change(service.ConsumerCreate, service.EventID{})
				b.ReportMetric(c.latency().Seconds()*1000, "median-ms")
				rate()
				b.ReportMetric(c.drainRate(), "drained/s")
			})
		}
	}
}

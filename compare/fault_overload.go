package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/lab/figure"
)

// overload is the one fault that comes from the clients. Its description quotes the values below.
const overload = "overload"

const (
	capacityClients, capacityLasts = 256, 2 * time.Second

	spikeTimes   = 3
	spikeLasts   = 6 * time.Second
	spikeTimeout = 2 * time.Second
	// spikeCallersMax bounds this program's memory. Further operations are not sent.
	spikeCallersMax = 16 << 10
)

// A Spike is what became of more operations than an engine can serve. The rates are per second.
type Spike struct {
	// Capacity was measured just before, in a closed loop.
	Capacity float64 `json:"capacity"`
	// Sent and Succeeded leave out the spike's first timeout, in which the queues fill.
	Sent      float64 `json:"sent"`
	Succeeded float64 `json:"succeeded"`
	// RecoveredS is the time from the spike's end to the last slow or failed operation of the light load.
	RecoveredS float64 `json:"recovered_s"`
}

// overload measures the capacity, and then exceeds it beside a light load.
func (s *stage) overload(ctx context.Context, kind trial, from Client) (FaultRound, error) {
	h := startTraffic(from, s.keys, Offered{Clients: capacityClients}, "", "").stopAfter(ctx, capacityLasts+4*s.keys.work.leeway())
	if ctx.Err() != nil {
		return FaultRound{}, nil
	} else if h.done == 0 {
		return FaultRound{}, errors.New("overload: no operation was answered while the capacity was measured")
	}
	c := &spiked{Cluster: s.cluster, to: from, draws: s.keys.client(0), spike: Spike{Capacity: h.round().PerSecond}}
	round, err := s.faultUnder(ctx, kind, c, from, s.keys, Offered{Rate: min(faultRate, c.spike.Capacity/4)})
	if err == nil && ctx.Err() == nil {
		c.spike.RecoveredS = recoveryAfter(round.Timeline, round.Marks[1].AtS, promptWithin+s.keys.work.leewayWithLoss())
		round.Spike = &c.spike
	}
	return round, err
}

// spiked is a Breakable whose fault is a spike.
type spiked struct {
	Cluster
	to    Client
	draws *draws
	spike Spike // complete once the fault is undone
}

func (c *spiked) Break(ctx context.Context, _ string, onFault func()) (func(context.Context) error, error) {
	onFault()
	var sending sync.WaitGroup
	sending.Go(func() { c.send(ctx) })
	return func(context.Context) error { sending.Wait(); return nil }, nil
}

// send starts operations on schedule, answered or not. It returns when all have ended.
func (c *spiked) send(ctx context.Context) {
	var callers sync.WaitGroup
	var open, succeeded atomic.Int64
	began, sent := time.Now(), 0
	counts := func() bool { at := time.Since(began); return spikeTimeout <= at && at < spikeLasts }
	gap := max(1, time.Duration(float64(time.Second)/(spikeTimes*c.spike.Capacity)))
	for due := time.Duration(0); due < spikeLasts && time.Since(began) < spikeLasts && ctx.Err() == nil; due += gap {
		if early := due - time.Since(began); early > 0 {
			notify.Sleep(ctx, early)
		}
		if open.Load() >= spikeCallersMax {
			continue
		}
		if open.Add(1); counts() {
			sent++
		}
		op, _ := c.draws.next()
		callers.Go(func() {
			defer open.Add(-1)
			if c.isAnswered(ctx, op) && counts() {
				succeeded.Add(1)
			}
		})
	}
	callers.Wait()
	seconds := (spikeLasts - spikeTimeout).Seconds()
	c.spike.Sent, c.spike.Succeeded = float64(sent)/seconds, float64(succeeded.Load())/seconds
}

func (c *spiked) isAnswered(ctx context.Context, op Op) bool {
	ctx, cancel := context.WithTimeout(ctx, spikeTimeout)
	defer cancel()
	_, err := c.to.Do(ctx, op)
	return isAnswer(err)
}

// Whole waits until the backlog is gone.
func (c *spiked) Whole(ctx context.Context) error {
	for op, _ := c.draws.next(); !c.isAnswered(ctx, op); {
		if !notify.Sleep(ctx, 100*time.Millisecond) {
			return ctx.Err()
		}
	}
	if cluster, ok := c.Cluster.(Breakable); ok {
		return cluster.Whole(ctx)
	}
	return nil
}

// recoveryAfter returns how long after a moment the last operation ended that failed, or was slower than before the fault.
func recoveryAfter(timeline []Tick, endS float64, prompt time.Duration) (seconds float64) {
	slowUS := float64(prompt.Microseconds())
	for _, t := range timeline {
		if -1 <= t.AtS && t.AtS+tickS <= 0 {
			slowUS = max(slowUS, 2*t.MaxUS)
		} else if t.Failed > 0 || t.MaxUS > slowUS {
			seconds = max(0, t.AtS+tickS-endS)
		}
	}
	return seconds
}

func (s Spike) String() string {
	text := fmt.Sprintf("serves %s of %s operations a second (%s with %d clients), and recovers in %s",
		figure.Short(s.Succeeded), figure.Short(s.Sent), figure.Short(s.Capacity), capacityClients, figure.Seconds(s.RecoveredS))
	if s.Succeeded >= 0.95*s.Sent {
		text += ", so the spike did not overload it"
	}
	return text
}

// spikes has the typical figures of each engine.
func (j judge) spikes() Finding {
	var parts []string
	for _, f := range j.Faults {
		var capacity, sent, succeeded, recovered []float64
		for _, r := range f.Rounds {
			if s := r.Spike; s != nil && !j.wrong[f.Engine] {
				capacity, sent = append(capacity, s.Capacity), append(sent, s.Sent)
				succeeded, recovered = append(succeeded, s.Succeeded), append(recovered, s.RecoveredS)
			}
		}
		if len(sent) > 0 {
			parts = append(parts, f.Engine+" "+Spike{Typical(capacity), Typical(sent), Typical(succeeded), Typical(recovered)}.String())
		}
	}
	return Finding{Topic: Outages, Name: overload, Text: cmp.Or(strings.Join(parts, "; "), "No engine without errors was tested here") + "."}
}

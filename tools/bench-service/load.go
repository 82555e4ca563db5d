package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/diarchy/diarchy/internal/lab/cputime"
	"golang.org/x/sync/errgroup"
)

const (
	keys       = 10_000 // the number of keys that the load uses
	fillWithin = time.Minute
)

// round has the sums of a service's turns in one round.
type round struct {
	latencies       *hdrhistogram.Histogram // in µs
	elapsed         time.Duration
	servers, client time.Duration // CPU times
}

func newLatencies() *hdrhistogram.Histogram {
	return hdrhistogram.New(1, int64(time.Minute/time.Microsecond), 2)
}

func (r round) rate() float64 { return float64(r.latencies.TotalCount()) / r.elapsed.Seconds() }

// latency returns a percentile in ms.
func (r round) latency(percent float64) float64 {
	return float64(r.latencies.ValueAtPercentile(percent)) / 1000
}

// perOperation divides a CPU time by the number of operations. The result is in µs.
func (r round) perOperation(cpu time.Duration) float64 {
	return float64(cpu.Microseconds()) / float64(r.latencies.TotalCount())
}

var value = make([]byte, 256)

func key(i int64) string { return fmt.Sprintf("key-%06d", i%keys) }

// fill writes every key once, so that each read finds its key.
func (s *service) fill(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, fillWithin) // clients retry until their context ends
	defer cancel()
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(512)
	for i := range int64(keys) {
		g.Go(func() error { return s.put(ctx, key(i), value) })
	}
	return g.Wait()
}

// pace says when operations begin. One of its fields is set.
type pace struct {
	clients int // each waits for its answer before it sends its next request
	rate    int // so many a second, at random times
}

func (p pace) String() string {
	if p.rate > 0 {
		return fmt.Sprintf("%d a second", p.rate)
	}
	return fmt.Sprintf("%d clients", p.clients)
}

// measure runs one turn, and adds the results to a round.
func (s *service) measure(ctx context.Context, load string, p pace, length time.Duration, into *round) error {
	ctx, cancel := context.WithTimeout(ctx, length+30*time.Second)
	defer cancel()
	operate := func(ctx context.Context) error {
		k := key(s.nextKey.Add(1))
		if load == "put" {
			return s.put(ctx, k, value)
		}
		return s.get(ctx, k)
	}
	drive := p.closedLoop
	if p.rate > 0 {
		drive = p.openLoop
	}
	servers, err := cpuOf(s.pids)
	own, err2 := cputime.Used()
	if err := errors.Join(err, err2); err != nil {
		return err
	}
	begin := time.Now()
	hists, failed := drive(ctx, begin.Add(length), operate)
	elapsed := time.Since(begin)
	serversAfter, err := cpuOf(s.pids)
	ownAfter, err2 := cputime.Used()
	if err := errors.Join(failed, err, err2); err != nil {
		return err
	}
	if into.latencies == nil {
		into.latencies = newLatencies()
	}
	for _, h := range hists {
		into.latencies.Merge(h)
	}
	into.elapsed += elapsed
	into.servers += serversAfter - servers
	into.client += ownAfter - own
	return nil
}

// closedLoop returns the latencies of each client.
func (p pace) closedLoop(ctx context.Context, end time.Time, operate func(context.Context) error) ([]*hdrhistogram.Histogram, error) {
	hists := make([]*hdrhistogram.Histogram, p.clients)
	g, ctx := errgroup.WithContext(ctx)
	for c := range hists {
		hists[c] = newLatencies()
		g.Go(func() error {
			for now := time.Now(); now.Before(end); {
				if err := operate(ctx); err != nil {
					return err
				}
				then := time.Now()
				_ = hists[c].RecordValue(then.Sub(now).Microseconds())
				now = then
			}
			return nil
		})
	}
	return hists, g.Wait()
}

// openLoop begins each operation in a goroutine of its own, with exponentially distributed pauses.
func (p pace) openLoop(ctx context.Context, end time.Time, operate func(context.Context) error) ([]*hdrhistogram.Histogram, error) {
	var mu sync.Mutex
	hist := newLatencies()
	g, ctx := errgroup.WithContext(ctx)
	for next := time.Now(); next.Before(end) && ctx.Err() == nil; {
		time.Sleep(time.Until(next))
		g.Go(func() error {
			begin := time.Now()
			err := operate(ctx)
			took := time.Since(begin)
			mu.Lock()
			defer mu.Unlock()
			_ = hist.RecordValue(took.Microseconds())
			return err
		})
		next = next.Add(time.Duration(rand.ExpFloat64() * float64(time.Second) / float64(p.rate)))
	}
	return []*hdrhistogram.Histogram{hist}, g.Wait()
}

// cpuOf returns the CPU time that the processes and their children have used.
func cpuOf(pids []int) (sum time.Duration, err error) {
	stats, _ := filepath.Glob("/proc/[0-9]*/stat")
	found := 0
	for _, name := range stats {
		text, err := os.ReadFile(name)
		if err != nil {
			continue // the process has ended
		}
		// The second field is the program's name in brackets, which may contain spaces.
		f := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
		pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(name)))
		parent, _ := strconv.Atoi(f[1])
		if slices.Contains(pids, pid) {
			found++
		} else if !slices.Contains(pids, parent) {
			continue
		}
		user, _ := strconv.Atoi(f[11])
		system, _ := strconv.Atoi(f[12])
		sum += time.Duration(user+system) * 10 * time.Millisecond // Linux reports 100 ticks a second
	}
	if found != len(pids) {
		return 0, fmt.Errorf("%d of %d servers run; CPU times need Linux's /proc", found, len(pids))
	}
	return sum, nil
}

// report prints each service's median results over all rounds. It also divides the service's
// throughput in each round by the throughput of the first service in the same round, and prints
// the median and the range of these ratios.
func report(services []*service, rounds [][]round, load string, p pace) {
	fmt.Printf("\n%s, %s\n%-22s %9s %9s %9s %12s %12s  %s\n", load, p,
		"", "op/s", "p50 ms", "p99 ms", "servers µs", "client µs", "op/s compared with "+services[0].name)
	for k, s := range services {
		of := func(f func(round) float64) float64 { return median(mapped(rounds[k], f)) }
		ratios := make([]float64, len(rounds[k]))
		for i := range ratios {
			ratios[i] = rounds[k][i].rate() / rounds[0][i].rate()
		}
		fmt.Printf("%-22s %9.0f %9.2f %9.2f %12.1f %12.1f  %.2f (%.2f to %.2f)\n", s.name,
			of(round.rate), of(func(r round) float64 { return r.latency(50) }),
			of(func(r round) float64 { return r.latency(99) }), of(func(r round) float64 { return r.perOperation(r.servers) }),
			of(func(r round) float64 { return r.perOperation(r.client) }), median(ratios), slices.Min(ratios), slices.Max(ratios))
	}
}

func mapped(rounds []round, f func(round) float64) []float64 {
	out := make([]float64, len(rounds))
	for i, r := range rounds {
		out[i] = f(r)
	}
	return out
}

func median[T cmp.Ordered](values []T) T {
	return slices.Sorted(slices.Values(values))[len(values)/2]
}

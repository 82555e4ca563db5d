package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/diarchy/diarchy/internal/lab/cputime"
	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
	"golang.org/x/sync/errgroup"
)

const keys = 10_000 // the number of keys that the load uses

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

// measure runs one turn, and adds the results to a round.
func (s *service) measure(ctx context.Context, load string, clients int, length time.Duration, into *round) error {
	ctx, cancel := context.WithTimeout(ctx, length+30*time.Second)
	defer cancel()
	operate := func(ctx context.Context) error {
		k := store.Key(s.nextKey.Add(1) % keys)
		if load == "put" {
			return s.Put(ctx, k, store.Value)
		}
		return s.Get(ctx, k)
	}
	servers, err := cpuOf(s.pids)
	own, err2 := cputime.Used()
	if err := errors.Join(err, err2); err != nil {
		return err
	}
	begin := time.Now()
	hists, failed := closedLoop(ctx, clients, begin.Add(length), operate)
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
func closedLoop(ctx context.Context, clients int, end time.Time, operate func(context.Context) error) ([]*hdrhistogram.Histogram, error) {
	hists := make([]*hdrhistogram.Histogram, clients)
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
func report(services []*service, rounds [][]round, load string, clients int) {
	fmt.Printf("\n%s, %d clients\n%-22s %9s %9s %9s %12s %12s  %s\n", load, clients,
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

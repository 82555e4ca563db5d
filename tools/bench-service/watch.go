package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
)

// waitingLoads are the loads with clients that wait. Each gets one of the numbers of clients.
var waitingLoads = map[string]func(ctx context.Context, o options, services []*service, clients int) error{
	"idle": compareIdle, "fanout": compareFanout, "lock": compareLocks,
}

const (
	idleWatchers, idleClients = 10_000, 10
	fanoutWatchers            = 1000
	// Latencies are measured so often in each round, after a pause in which the service comes to rest.
	// A new watch of etcd, which a waiter for a lock needs, can take 100 ms to catch up.
	samples, rest = 30, 120 * time.Millisecond
)

// watch starts watchers, spread over new clients. They have begun when it returns. The result "stop" ends
// them, and returns the error of one that has ended before.
func (s *service) watch(ctx context.Context, watchers, clients int, prefix func(int) string, changed func()) (stop func() error, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	var waiters []store.Waiter
	stop = func() error {
		err := context.Cause(ctx)
		cancel(nil)
		running.Wait()
		for _, w := range waiters {
			_ = w.Close()
		}
		return err
	}
	for range clients {
		w, err := s.waiter()
		if err != nil {
			return nil, errors.Join(err, stop())
		}
		waiters = append(waiters, w)
	}
	begun := make(chan struct{}, 1)
	for i := range watchers {
		running.Go(func() { cancel(waiters[i%clients].Watch(ctx, prefix(i), func() { begun <- struct{}{} }, changed)) })
		select {
		case <-begun:
		case <-ctx.Done():
			return nil, stop()
		}
	}
	return stop, nil
}

// compareIdle measures the servers' CPU time for a put: alone, beside watchers of other keys, and alone
// again. Diarchy's watchers report progress every 15 s, so the rounds should last as long together.
func compareIdle(ctx context.Context, o options, services []*service, clients int) error {
	fmt.Printf("\nputs of %d clients beside %d idle watchers\n%-22s %12s %12s %9s %14s\n", clients, idleWatchers,
		"", "alone µs", "watched µs", "ratio", "KiB a watcher")
	for _, s := range services {
		var alone, watched round
		length := o.length * time.Duration(o.rounds)
		if err := s.measure(ctx, "put", clients, length/4, &alone); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		before := residentBytes(s.pids)
		stop, err := s.watch(ctx, idleWatchers, idleClients, func(i int) string { return fmt.Sprintf("idle/%d/", i) }, func() {})
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		grown := residentBytes(s.pids) - before
		if err = errors.Join(s.measure(ctx, "put", clients, length, &watched), stop()); err == nil {
			time.Sleep(time.Second) // until the servers have ended the watches
			err = s.measure(ctx, "put", clients, length/4, &alone)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		memory := "-" // processes that have had watchers use the same memory again
		if !hadWatchers[s.pids[0]] {
			memory, hadWatchers[s.pids[0]] = fmt.Sprintf("%.1f", float64(grown)/idleWatchers/1024), true
		}
		a, w := alone.perOperation(alone.servers), watched.perOperation(watched.servers)
		fmt.Printf("%-22s %12.1f %12.1f %9.2f %14s\n", s.name, a, w, w/a, memory)
	}
	return nil
}

// hadWatchers has the first process of each cluster whose memory was measured.
var hadWatchers = map[int]bool{}

func residentBytes(pids []int) (sum int) {
	for _, pid := range pids {
		var size, resident int
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid)) // cpuOf reports a process that has ended
		_, _ = fmt.Sscan(string(text), &size, &resident)
		sum += resident * os.Getpagesize()
	}
	return sum
}

// compareFanout measures the time from the start of a put until the last watcher has the change.
func compareFanout(ctx context.Context, o options, services []*service, clients int) error {
	title := fmt.Sprintf("a put until it has reached %d watchers in %d clients", fanoutWatchers, clients)
	return compareLatency(ctx, o, services, title, func(ctx context.Context, s *service) (took []time.Duration, err error) {
		var count atomic.Int64
		reached := make(chan time.Time, 1)
		stop, err := s.watch(ctx, fanoutWatchers, clients, func(int) string { return "fanout/" }, func() {
			if count.Add(1)%fanoutWatchers == 0 {
				reached <- time.Now()
			}
		})
		if err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, stop()) }()
		for range samples {
			time.Sleep(rest)
			begin := time.Now()
			if err := s.Put(ctx, "fanout/key", store.Value); err != nil {
				return nil, err
			}
			select {
			case end := <-reached:
				took = append(took, end.Sub(begin))
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		return took, nil
	})
}

// compareLocks measures the time from the start of an unlock until the next waiter has the lock. The given
// number of clients wait.
func compareLocks(ctx context.Context, o options, services []*service, clients int) error {
	title := fmt.Sprintf("an unlock until the next of %d waiters has the lock", clients)
	return compareLatency(ctx, o, services, title, func(ctx context.Context, s *service) (took []time.Duration, err error) {
		type grant struct {
			at     time.Time
			to     store.Waiter
			unlock func(context.Context) error
			err    error
		}
		key, grants := fmt.Sprint("lock-", s.nextKey.Add(1)), make(chan grant, clients+1)
		wait := func(w store.Waiter) {
			unlock, err := w.Lock(ctx, key)
			grants <- grant{time.Now(), w, unlock, err}
		}
		for range clients + 1 {
			w, err := s.waiter()
			if err != nil {
				return nil, err
			}
			defer w.Close()
			go wait(w)
		}
		time.Sleep(time.Second) // until all wait
		held := <-grants
		for len(took) < samples && held.err == nil {
			time.Sleep(rest)
			begin, last := time.Now(), held
			if err := last.unlock(ctx); err != nil {
				return nil, err
			}
			held = <-grants
			took = append(took, held.at.Sub(begin))
			go wait(last.to)
		}
		return took, held.err
	})
}

// compareLatency lets the services take turns, in alternating order, and prints their latencies.
func compareLatency(ctx context.Context, o options, services []*service, title string, turn func(context.Context, *service) ([]time.Duration, error)) error {
	all := make([][]time.Duration, len(services))
	for i := range o.rounds {
		for k := range services {
			if i%2 == 1 {
				k = len(services) - 1 - k
			}
			ctx, cancel := context.WithTimeout(ctx, time.Minute)
			took, err := turn(ctx, services[k])
			if cancel(); err != nil {
				return fmt.Errorf("%s: %w", services[k].name, err)
			}
			all[k] = append(all[k], took...)
		}
	}
	fmt.Printf("\n%s\n%-22s %9s %9s\n", title, "", "p50 ms", "p90 ms")
	for k, s := range services {
		slices.Sort(all[k])
		ms := func(percent int) float64 { return all[k][len(all[k])*percent/100].Seconds() * 1000 }
		fmt.Printf("%-22s %9.2f %9.2f\n", s.name, ms(50), ms(90))
	}
	return nil
}

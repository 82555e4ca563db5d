//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"golang.org/x/sync/errgroup"
)

// The features of a key-value store, in the order in which they are measured.
const (
	firstWrite = "from new processes to the first write"
	load       = "load the keys, 256 callers"
	idleMemory = "memory of the largest node, once idle"
	backUp     = "back up an idle cluster"
	scan       = "list all keys"
	watch      = "first pass of a watch"
	put        = "put a tenth of the keys, 64 callers"
	get        = "get a tenth of the keys, 64 callers"
	restart    = "from killing all nodes to the next write"
	deleteAll  = "delete all keys"
)

// The drivers in other languages have these too.
const (
	prefix     = "user/"
	valueBytes = 200
	callers    = 64
)

func keyOf(i int) string { return fmt.Sprintf("%s%09d", prefix, i*7919%1_000_000_007) }

// noise has values that do not compress.
var noise = func() []byte {
	b := make([]byte, 64<<20+valueBytes)
	_, _ = rand.Read(b) // it never fails
	return b
}()

func valueOf(i int) []byte { return noise[i*valueBytes%(len(noise)-valueBytes):][:valueBytes] }

// idleAfter is how long a cluster rests before its memory is measured.
const idleAfter = 10 * time.Second

// An access is one interface of a running cluster. It leaves nil what it lacks.
type access struct {
	put func(ctx context.Context, key string, value []byte) error
	get func(ctx context.Context, key string) error
	// These return how many keys they have got. The watch stops at the given number.
	scan  func(ctx context.Context) (int, error)
	watch func(ctx context.Context, n int) (int, error)
}

// A cluster is three processes with default settings.
type cluster interface {
	// start starts or restarts all processes, and returns Go's client.
	start(ctx context.Context) (access, error)
	// kill may be repeated.
	kill()
	pids() []int
	backUp(ctx context.Context, file string) error
	deleteAll(ctx context.Context) error
	// others measures the interfaces besides Go's client.
	others(ctx context.Context, n int, note noter) error
}

// A noter takes the figure of a feature through an interface.
type noter func(feature, via string, figure float64)

func (b *bench) measureKV(ctx context.Context, n int) error {
	reference := map[string]float64{}
	err := b.exercise(ctx, n, b.newEtcd, func(feature, _ string, figure float64) { reference[feature] = figure })
	if err != nil {
		return fmt.Errorf("etcd: %w", err)
	}
	for _, engine := range b.engines {
		create := func(dir string) (cluster, error) { return b.newDiarchy(dir, engine) }
		err := b.exercise(ctx, n, create, func(feature, via string, figure float64) {
			r := row{feature: feature, via: via + ", on " + engine, unit: "s", reference: "etcd"}
			if feature == idleMemory {
				r.unit = "MiB"
			}
			b.table.add(r, figure, reference[feature])
		})
		if err != nil {
			return fmt.Errorf("%s: %w", engine, err)
		}
	}
	return nil
}

// exercise takes a new cluster through all features.
func (b *bench) exercise(ctx context.Context, n int, create func(dir string) (cluster, error), note noter) error {
	ctx, cancel := context.WithTimeout(ctx, time.Hour) // clients retry until their context ends
	defer cancel()
	dir, err := os.MkdirTemp(b.dir, "nodes-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	c, err := create(dir)
	if err != nil {
		return err
	}
	defer c.kill()
	var client access
	startAndWrite := func() (err error) {
		if client, err = c.start(ctx); err != nil {
			return err
		}
		return awaitWrite(ctx, client)
	}
	s := steps{note: note}
	s.time(firstWrite, "Go", startAndWrite)
	s.time(load, "Go", func() error {
		return inParallel(ctx, 256, n, func(ctx context.Context, i int) error { return client.put(ctx, keyOf(i), valueOf(i)) })
	})
	s.measure(idleMemory, "Go", func() (float64, error) { notify.Sleep(ctx, idleAfter); return largestResident(c.pids()) })
	s.time(backUp, "the CLI", func() error { return c.backUp(ctx, dir+"/backup") })
	s.timeAccess(ctx, "Go", client, n)
	if s.err == nil {
		s.err = c.others(ctx, n, note)
	}
	c.kill()
	s.time(restart, "Go", startAndWrite)
	s.time(deleteAll, "Go", func() error { return c.deleteAll(ctx) })
	return s.err
}

// steps do nothing after the first error.
type steps struct {
	note noter
	err  error
}

func (s *steps) measure(feature, via string, work func() (float64, error)) {
	if s.err != nil {
		return
	}
	figure, err := work()
	if err != nil {
		s.err = fmt.Errorf("%s, through %s: %w", feature, via, err)
		return
	}
	s.note(feature, via, figure)
}

func (s *steps) time(feature, via string, work func() error) {
	s.measure(feature, via, func() (float64, error) { return seconds(work) })
}

func (s *steps) timeAccess(ctx context.Context, via string, a access, n int) {
	all := func(got int, err error) error {
		if err != nil {
			return err
		}
		return expectCount("it", got, n)
	}
	s.time(scan, via, func() error { return all(a.scan(ctx)) })
	if a.watch != nil {
		s.time(watch, via, func() error { return all(a.watch(ctx, n)) })
	}
	if a.put != nil {
		s.time(put, via, func() error {
			return inParallel(ctx, callers, n/10, func(ctx context.Context, i int) error { return a.put(ctx, keyOf(i), valueOf(i)) })
		})
		s.time(get, via, func() error {
			return inParallel(ctx, callers, n/10, func(ctx context.Context, i int) error { return a.get(ctx, keyOf(i)) })
		})
	}
}

func inParallel(ctx context.Context, callers, n int, call func(ctx context.Context, i int) error) error {
	all, ctx := errgroup.WithContext(ctx)
	var taken atomic.Int64
	for range callers {
		all.Go(func() (err error) {
			for i := taken.Add(1) - 1; i < int64(n) && err == nil; i = taken.Add(1) - 1 {
				err = call(ctx, int(i))
			}
			return err
		})
	}
	return all.Wait()
}

// awaitWrite tries briefly and often, so that no client's backoff is measured.
func awaitWrite(ctx context.Context, a access) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
		err := a.put(attempt, "first", nil)
		cancel()
		if err == nil || !notify.Sleep(ctx, 10*time.Millisecond) {
			return err
		}
	}
}

// largestResident returns MiB.
func largestResident(pids []int) (most float64, _ error) {
	for _, pid := range pids {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		if err != nil {
			return 0, err
		}
		var kib float64
		_, rest, _ := strings.Cut(string(status), "VmRSS:")
		if _, err := fmt.Sscan(rest, &kib); err != nil {
			return 0, err
		}
		most = max(most, kib/1024)
	}
	return most, nil
}

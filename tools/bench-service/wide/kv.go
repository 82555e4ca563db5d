//go:build linux

package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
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
	put        = "put a tenth of the keys"
	get        = "get a tenth of the keys"
	putOnce    = "put a tenth with idempotency keys"
	lock       = "take and release one lock, once for 300 keys"
	consume    = "consume a backlog, an event for 10 keys"
	expire     = "put a hundredth with a ttl of 2 s, until a watch has seen all expire"
	tail       = "p99 of 16 writers"
	backUpTail = "p99 of 16 writers during backups"
	restore    = "restore the backup"
	restart    = "from killing all nodes to the next write"
	deleteAll  = "delete all keys"
)

// The interfaces besides the clients in Python and TypeScript.
const viaGo, viaHTTP, viaCLI = "go", "http", "cli"

// The drivers in other languages have these too.
const (
	prefix, lockKey     = "user/", "lock"
	valueBytes          = 200
	callers, contenders = 64, 4
)

const eventPrefix, expiringPrefix = "event/", "expiring/"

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

// A cluster is three processes with default settings.
type cluster interface {
	// start starts or restarts all processes, and returns Go's client.
	start(ctx context.Context) (access, error)
	// kill may be repeated.
	kill()
	pids() []int
	// others returns the interfaces besides Go's client.
	others(ctx context.Context) ([]access, error)
	// subscribe makes each interface's consumer get the later writes of keys with eventPrefix.
	subscribe(ctx context.Context, all []access) error
	putExpiring(ctx context.Context, key string, ttl time.Duration) error
	// watchExpiries returns once n keys with expiringPrefix have expired. It calls "begun", repeatedly, once it will miss none.
	watchExpiries(ctx context.Context, n int, begun func()) error
	deleteAll(ctx context.Context) error
}

// A noter takes the figure of a feature through an interface.
type noter func(feature, via string, figure float64)

func (b *bench) measureKV(ctx context.Context, n int) error {
	reference := map[[2]string]float64{}
	err := b.exercise(ctx, n, b.newEtcd, func(feature, via string, figure float64) { reference[[2]string{feature, via}] = figure })
	if err != nil {
		return fmt.Errorf("etcd: %w", err)
	}
	for _, engine := range b.engines {
		create := func(dir string) (cluster, error) { return b.newDiarchy(dir, engine) }
		err := b.exercise(ctx, n, create, func(feature, via string, figure float64) {
			r := row{feature: feature, via: via + ", on " + engine, unit: cmp.Or(units[feature], "s"), reference: "etcd"}
			b.table.add(r, figure, cmp.Or(reference[[2]string{feature, via}], reference[[2]string{feature, viaGo}]))
		})
		if err != nil {
			return fmt.Errorf("%s: %w", engine, err)
		}
	}
	return nil
}

var units = map[string]string{idleMemory: "MiB", tail: "ms", backUpTail: "ms"}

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
	s := steps{note: note, wanted: b.features}
	s.require(firstWrite, startAndWrite)
	s.require(load, func() error {
		return inParallel(ctx, 256, n, func(ctx context.Context, i int) error { return client.put(ctx, keyOf(i), valueOf(i)) })
	})
	s.measure(idleMemory, viaGo, func() (float64, error) { notify.Sleep(ctx, idleAfter); return largestResident(c.pids()) })
	if s.err != nil {
		return s.err
	}
	all, err := c.others(ctx)
	if err != nil {
		return err
	}
	all, file := append([]access{client}, all...), filepath.Join(dir, "backup")
	for _, a := range all {
		if a.backUp != nil {
			s.time(backUp, a.via, func() error { return a.backUp(ctx, file) })
		}
	}
	for _, a := range all {
		s.timeReads(ctx, a, n)
	}
	for _, a := range all {
		s.timeCalls(ctx, a, n)
	}
	s.timeConsumers(ctx, c, all, n/10)
	s.time(expire, viaGo, func() error { return awaitExpiry(ctx, c, n/100) })
	s.measure(tail, viaGo, func() (float64, error) {
		return p99(ctx, client, n, func() error { notify.Sleep(ctx, time.Second); return nil })
	})
	s.measure(backUpTail, viaGo, func() (float64, error) { return p99(ctx, client, n, func() error { return client.backUp(ctx, file) }) })
	s.timeRestores(ctx, all, file, n)
	c.kill()
	s.require(restart, startAndWrite)
	s.time(deleteAll, viaGo, func() error { return c.deleteAll(ctx) })
	return s.err
}

func awaitExpiry(ctx context.Context, c cluster, n int) error {
	all, ctx := errgroup.WithContext(ctx)
	watching, begun := context.WithCancel(ctx)
	defer begun()
	all.Go(func() error { return c.watchExpiries(ctx, n, begun) })
	<-watching.Done()
	all.Go(func() error {
		return inParallel(ctx, callers, n, func(ctx context.Context, i int) error {
			return c.putExpiring(ctx, expiringPrefix+keyOf(i), 2*time.Second)
		})
	})
	return all.Wait()
}

// p99 returns the milliseconds of puts that run beside other work, which it repeats for at least 4 s.
func p99(ctx context.Context, a access, n int, work func() error) (float64, error) {
	var isDone atomic.Bool
	var all errgroup.Group
	took := make([][]float64, 16)
	for w := range took {
		all.Go(func() error {
			for i := w; !isDone.Load(); i += len(took) {
				one, err := seconds(func() error { return a.put(ctx, keyOf(i%n), valueOf(i)) })
				if err != nil {
					return err
				}
				took[w] = append(took[w], 1000*one)
			}
			return nil
		})
	}
	notify.Sleep(ctx, time.Second/2) // the cluster is busy before the work begins
	var err error
	for began := time.Now(); err == nil && time.Since(began) < 4*time.Second; {
		err = work()
	}
	isDone.Store(true)
	if err := errors.Join(err, all.Wait()); err != nil {
		return 0, err
	}
	sorted := slices.Sorted(slices.Values(slices.Concat(took...)))
	return sorted[len(sorted)*99/100], nil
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

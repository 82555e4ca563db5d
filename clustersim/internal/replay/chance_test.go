//go:build diarchy_replay

package replay

import (
	"context"
	cryptorand "crypto/rand"
	"flag"
	"fmt"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"
)

// These tests need the overlay. TestRunsRepeat_extended builds them, and gives each run a process.
var (
	seed    = flag.Uint64("seed", 1, "of the run")
	shuffle = flag.Uint64("shuffle", 0, "one turn in so many goes to a random goroutine")
	noise   = flag.Int("noise", 0, "changes addresses and collections, but must change no result")
)

// sources use each thing that Go leaves to chance, and write what came of it.
var sources = []struct {
	name string
	use  func(out io.Writer)
}{
	{"goroutines", raceGoroutines},
	{"random numbers", func(out io.Writer) { fmt.Fprint(out, rand.Int(), cryptorand.Text()) }},
	{"select", selectAmongReadyChannels},
	{"timers", raceTimers},
	{"maps", rangeOverMaps},
	{"collections", outliveCollections},
	{"retries", retryWithoutWaiting},
	{"process", func(out io.Writer) { fmt.Fprint(out, os.Getpid()) }},
}

func TestPrintChance(t *testing.T) {
	Start(t, *seed, *shuffle)
	synctest.Test(t, func(*testing.T) {
		for _, s := range sources {
			sum := fnv.New64a()
			s.use(sum)
			fmt.Printf("%s: %x\n", s.name, sum.Sum64())
		}
		fmt.Println("scheduler:", State())
	})
}

var garbage []*int

// newObject returns an object at an address that depends on the flag noise.
func newObject(value int) *[4]int {
	for range *noise * (value%3 + 1) {
		garbage = append(garbage[:0], &new([4]int)[0])
	}
	return &[4]int{value}
}

func collectIfNoisy() {
	if *noise > 0 {
		runtime.GC()
	}
}

var lastChannel chan struct{}

// retryWithoutWaiting ends only if the goroutine loses its turn.
func retryWithoutWaiting(out io.Writer) {
	runtime.Gosched() // a new turn
	var done atomic.Bool
	go done.Store(true)
	tries := 0
	for ; !done.Load(); tries++ {
		lastChannel = make(chan struct{})
	}
	fmt.Fprint(out, tries)
}

func raceGoroutines(out io.Writer) {
	var mu sync.Mutex
	var all sync.WaitGroup
	for i := range 50 {
		all.Go(func() {
			for range 3 {
				mu.Lock()
				fmt.Fprint(out, i, " ")
				runtime.Gosched()
				mu.Unlock()
				if i%10 == 0 {
					collectIfNoisy() // Go would run another goroutine meanwhile
				}
			}
		})
	}
	all.Wait()
}

func selectAmongReadyChannels(out io.Writer) {
	ready := make(chan struct{})
	close(ready)
	for range 100 {
		select {
		case <-ready:
			fmt.Fprint(out, "first")
		case <-ready:
			fmt.Fprint(out, "second")
		}
	}
}

func raceTimers(out io.Writer) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Millisecond)
	defer cancel()
	var all sync.WaitGroup
	for i := range 200 {
		own, end := context.WithCancel(ctx)
		all.Go(func() {
			defer end()
			if i%40 == 0 {
				collectIfNoisy() // later channels then get lower addresses
			}
			select {
			case <-own.Done():
				fmt.Fprint(out, i, "cancelled")
			case <-time.After(time.Duration(i%5) * time.Millisecond):
				fmt.Fprint(out, i, "first")
			case <-time.After(time.Duration(i%4) * time.Millisecond):
				fmt.Fprint(out, i, "second")
			}
		})
	}
	all.Wait()
}

func rangeOverMaps(out io.Writer) {
	type pair struct {
		name string
		to   [1]*[4]int
	}
	byString, byPointer, byStruct, byInterface := map[string]int{}, map[*[4]int]int{}, map[pair]int{}, map[any]int{}
	var shared sync.Map
	for i := range 2000 { // so many that the maps grow and split
		p := newObject(i)
		byString[fmt.Sprint(i)], byPointer[p], byStruct[pair{"a", [1]*[4]int{p}}], byInterface[p] = i, i, i, i
		shared.Store(p, i)
	}
	collectIfNoisy()
	writeValues(out, byString)
	writeValues(out, byPointer)
	writeValues(out, byStruct)
	writeValues(out, byInterface)
	for _, value := range shared.Range {
		fmt.Fprint(out, value, " ")
	}
}

// writeValues also checks that every way of using a map hashes a key alike.
func writeValues[K comparable](out io.Writer, m map[K]int) {
	for key, value := range m {
		if found, ok := m[key]; !ok || found != value {
			panic(fmt.Sprintf("a %T has lost a key", m))
		}
		delete(m, key)
		fmt.Fprint(out, value, " ")
	}
	if len(m) > 0 {
		panic(fmt.Sprintf("a %T keeps deleted keys", m))
	}
}

func outliveCollections(out io.Writer) {
	var pool sync.Pool
	pool.Put(newObject(1))
	pointer := weak.Make(newObject(2))
	collectIfNoisy()
	collectIfNoisy() // a pool keeps its objects through one
	cleanup := runtime.AddCleanup(newObject(3), func(int) {}, 0)
	if cleanup != (runtime.Cleanup{}) {
		panic("a cleanup may run")
	}
	fmt.Fprint(out, pool.Get() == nil, pointer.Value() == nil)
}

// The simulator's watchdog takes a run for blocked if it finds no runnable goroutine.
func TestGoroutinesThatWaitForTheTurnAreRunnable(t *testing.T) {
	Start(t, 1, 0)
	const yielders, samples = 10, 20
	counts := make(chan uint64, samples)
	go func() {
		runnable := []metrics.Sample{{Name: "/sched/goroutines/runnable:goroutines"}}
		for range samples {
			time.Sleep(time.Millisecond)
			metrics.Read(runnable)
			counts <- runnable[0].Value.Uint64()
		}
	}()
	synctest.Test(t, func(*testing.T) {
		var all sync.WaitGroup
		for range yielders {
			all.Go(func() {
				for len(counts) < samples {
					runtime.Gosched()
				}
			})
		}
		all.Wait()
	})
	for range samples {
		if <-counts >= yielders {
			return
		}
	}
	t.Error("no sample has counted the goroutines of the bubble")
}

package bench

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/lab/bench/limit"
)

// Engine is the engine that a scenario runs with.
type Engine struct {
	Name       string
	Driver     engine.Driver
	Durability string
	Options    map[string]string
}

func (e Engine) String() string { return e.Name + ", " + e.Durability }

func (e Engine) start(b *testing.B, c EnginesConfig) *Engines {
	b.Helper()
	c.Driver, c.Durability, c.Options = e.Driver, e.Durability, e.Options
	return StartEngines(b, c)
}

func (e Engine) named(s *Engines, what string) Named {
	return Named{Name: e.String() + what, Target: s}
}

// entriesOf returns how many commands a replica has to execute when it starts again.
// BENCH_ENTRIES sets the number (default 1,000,000).
func entriesOf(b *testing.B) int { return envInt(b, "BENCH_ENTRIES", 1_000_000) }

func printResult(format string, args ...any) { fmt.Fprintf(os.Stdout, "\n"+format+"\n", args...) }

// Down compares a complete group with a group whose third replica is stopped.
func Down(b *testing.B, e Engine) {
	healthy, down := e.start(b, EnginesConfig{}), e.start(b, EnginesConfig{})
	down.must(down.follower().stop())
	Table{
		Title: "One of three replicas down: " + e.String(), Clients: Clients,
		Reference: e.named(healthy, ", all up"), Rows: []Named{e.named(down, ", one down")},
	}.Run(b)
}

// Sizes compares an engine with the program of package limit, for several sizes of commands.
func Sizes(b *testing.B, e Engine) {
	limits, own := Limit(e.Durability, replicas, limit.Once).started(b), e.named(e.start(b, EnginesConfig{}), "")
	for _, size := range []int{16, CommandBytes, 4 << 10, 64 << 10, EntryBytesMax} {
		b.Run(fmt.Sprintf("%dB", size), func(b *testing.B) {
			Table{
				Title: fmt.Sprintf("Commands of %d bytes", size), Clients: []int{1, 16}, Command: Commands(size),
				Reference: limits, Rows: []Named{own},
			}.Run(b)
		})
	}
}

// Replicas compares an engine with the program of package limit, for several numbers of replicas.
func Replicas(b *testing.B, e Engine) {
	for _, n := range []int{1, 3, 5, 7} {
		b.Run(fmt.Sprintf("%dreplicas", n), func(b *testing.B) {
			Table{
				Title: fmt.Sprintf("%d replicas", n), Clients: []int{1, 64, 512},
				Reference: Limit(e.Durability, n, limit.Once), Rows: []Named{e.named(e.start(b, EnginesConfig{Replicas: n}), "")},
			}.Run(b)
		})
	}
}

// handOvers is the number of leadership transfers in HandOver.
const handOvers = 20

// HandOver transfers leadership again and again while clients write. It measures the
// longest time without an answer during each transfer, and prints the median and the
// maximum of these times.
func HandOver(b *testing.B, e Engine, clients int) {
	for range b.N {
		s := e.start(b, EnginesConfig{})
		a := newAnswers(s)
		stop, wait := background(b, a, clients)
		var gaps, took []time.Duration
		for range handOvers {
			a.await(1000)
			a.restart()
			took = append(took, timed(func() { s.must(s.handOver()) }))
			a.await(1000)
			gaps = append(gaps, a.restart())
		}
		stop()
		wait()
		slices.Sort(gaps)
		slices.Sort(took)
		printResult("Leadership transfer on request, %s, %d clients, %d times: nothing answered for %s at the median, %s at most; the call took %s, %s; %d commands went to another leader, or twice",
			e, clients, handOvers, short(gaps[handOvers/2]), short(gaps[handOvers-1]), short(took[handOvers/2]), short(took[handOvers-1]), s.Disturbed.Load())
		b.ReportMetric(gaps[handOvers-1].Seconds()*1000, "max-gap-ms")
	}
}

// handOver transfers leadership and returns when another replica leads.
func (s *Engines) handOver() error {
	e, _ := s.leader.Load().running()
	ctx, cancel := context.WithTimeout(context.Background(), waitMax)
	defer cancel()
	return e.Transfer(ctx, "")
}

// answers is a target that measures the time between answers.
type answers struct {
	Target
	mu    sync.Mutex
	moved *sync.Cond
	count int
	last  time.Time
	gap   time.Duration // the longest time between two answers since the last call of the method restart
}

func newAnswers(t Target) *answers {
	a := &answers{Target: t, last: time.Now()}
	a.moved = sync.NewCond(&a.mu)
	return a
}

func (a *answers) Apply(data []byte) error {
	err := a.Target.Apply(data)
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	a.gap = max(a.gap, now.Sub(a.last))
	a.last = now
	a.count++
	a.moved.Broadcast()
	return err
}

func (a *answers) await(n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for n += a.count; a.count < n; {
		a.moved.Wait()
	}
}

func (a *answers) restart() (gap time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	gap, a.gap = a.gap, 0
	return gap
}

package replica

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/prometheus/client_golang/prometheus"
)

// countedContext counts the AfterFunc registrations that were not stopped.
type countedContext struct {
	context.Context
	done chan struct{}
	mu   sync.Mutex
	open int
}

func (c *countedContext) Done() <-chan struct{} { return c.done }

func (c *countedContext) AfterFunc(func()) func() bool {
	c.mu.Lock()
	c.open++
	c.mu.Unlock()
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.open--
		return true
	}
}

// A client's stream uses one context for all its batches. No batch may leave a callback
// registered with that context.
func TestProposeLeavesNoContextCallbacks(t *testing.T) {
	r := newRig(t, func(r *rig) { r.cfg.Queues.Proposals = 3 })
	ctx := &countedContext{Context: context.Background(), done: make(chan struct{})}
	for range 100 {
		var wg sync.WaitGroup
		wg.Add(4)
		r.g.ProposeAsync(ctx, []service.Command{{Data: num(1)}, {Data: make([]byte, 2<<20)}, {Data: num(1)}, {Data: []byte("no")}},
			func(int, service.Receipt, error) { wg.Done() })
		wg.Wait()
	}
	r.until("all callbacks are removed", func() bool {
		ctx.mu.Lock()
		defer ctx.mu.Unlock()
		return ctx.open == 0
	})
}

func TestCancelledBatchIsAnsweredOnce(t *testing.T) {
	r := newRig(t, func(r *rig) { r.engine.Holding = true })
	for _, early := range []bool{true, false} {
		ctx, cancel := context.WithCancel(context.Background())
		var mu sync.Mutex
		answers := map[int]int{}
		var wg sync.WaitGroup
		wg.Add(10)
		r.g.ProposeAsync(ctx, make([]service.Command, 10), func(i int, _ service.Receipt, err error) {
			defer wg.Done()
			mu.Lock()
			defer mu.Unlock()
			answers[i]++
			if early && err != nil || !early && (!errors.Is(err, engine.ErrMaybe) || engine.HappenedOf(err) != engine.Maybe) {
				t.Error(err)
			}
		})
		if early {
			r.engine.Release()
			wg.Wait()
			cancel()
			r.engine.Hold()
		} else {
			cancel()
			wg.Wait()
			r.engine.Release()
		}
		for i := range 10 {
			if answers[i] != 1 {
				t.Errorf("command %d was answered %d times", i, answers[i])
			}
		}
	}
	if n := r.sum(); n != 0 {
		t.Fatal(n)
	}
	if n := r.g.a.pending.Len(); n != 0 {
		t.Errorf("%d commands are still pending", n)
	}
}

// An overloaded replica must not spend memory on large commands that it refuses.
func TestRefusedCommandIsNotCopied(t *testing.T) {
	r := newRig(t, func(r *rig) { r.cfg.Queues.ProposalBytes = 1000 })
	c := service.Command{Data: make([]byte, 1<<20)}
	const tries = 100
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range tries {
		if _, err := r.g.Propose(t.Context(), c); !errors.Is(err, engine.ErrBusy) {
			t.Fatal(err)
		}
	}
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / tries; each > uint64(len(c.Data))/2 {
		t.Errorf("%d bytes were allocated for each refused command", each)
	}
}

func TestOnlyMeasuredCommandsHaveStages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.cfg.Dir, r.engine.Holding = "", true })
		var took [2]time.Duration
		r.g.ProposeAsync(t.Context(), []service.Command{{Data: num(1)}, {Data: num(1), Measure: true}},
			func(i int, receipt service.Receipt, _ error) { took[i] = receipt.Stages.Replicating })
		time.Sleep(time.Millisecond)
		r.engine.Release()
		if synctest.Wait(); took != [2]time.Duration{0, time.Millisecond} {
			t.Errorf("replicating took %v", took)
		}
	})
}

// After a command was refused because the queue was full, the later commands of the
// same call are refused too. Otherwise an ordered session would see a gap.
func TestFullQueueRefusesTheRestOfTheBatch(t *testing.T) {
	r := newRig(t, func(r *rig) { r.cfg.Queues.ProposalBytes = 1000; r.engine.Holding = true })
	var mu sync.Mutex
	busy := map[int]bool{}
	r.g.ProposeAsync(context.Background(), []service.Command{{Data: make([]byte, 500)}, {Data: make([]byte, 500)}, {Data: num(1)}},
		func(i int, _ service.Receipt, err error) {
			mu.Lock()
			busy[i] = errors.Is(err, engine.ErrBusy)
			mu.Unlock()
		})
	mu.Lock()
	if busy[0] || !busy[1] || !busy[2] {
		t.Errorf("%v", busy)
	}
	mu.Unlock()
	r.engine.Release()
}

// The limit for commands does not apply to the framework's own entries.
func TestControlEntriesIgnoreTheCommandLimit(t *testing.T) {
	var most int
	r := newRig(t, func(r *rig) {
		r.cfg.Limits.CommandBytes, r.engine.KeepLog = 8, true
		d := r.cfg.Engine.New
		r.cfg.Engine.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
			most = c.EntryBytesMax
			return d(ctx, c)
		}
	})
	ctx, cancel := waitContext()
	defer cancel()
	if err := r.restore(ctx, r.stagedFrom(archiveOf(t, 2))); err != nil {
		t.Fatal(err)
	}
	for _, e := range r.engine.Log {
		if len(e.Data) > most {
			t.Errorf("an entry has %d bytes, but the engine's limit is %d", len(e.Data), most)
		}
	}
}

// If callers stop waiting while the machine hangs, their requests must be removed.
// Otherwise memory would grow.
func TestSnapshotRequestsDoNotPileUp(t *testing.T) {
	for _, method := range []string{"apply", "snapshot"} {
		r := newRig(t, nil)
		r.mustAdd(1, service.Session{})
		entered, unblock := r.shared.block(method, true)
		if method == "apply" {
			r.g.ProposeAsync(context.Background(), []service.Command{{Data: num(1)}}, func(int, service.Receipt, error) {})
			<-entered
		}
		for range 20 {
			ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond)
			finishes(t, "Checksum", func() {
				if _, err := r.g.Checksum(ctx); !errors.Is(err, engine.ErrDeadline) || engine.HappenedOf(err) != engine.No {
					t.Error(err)
				}
			})
			cancel()
		}
		jobs := r.g.a.queue.TakeJobs()
		if len(jobs) > 1 {
			t.Errorf("%s: %d jobs are queued", method, len(jobs))
		}
		for _, job := range jobs {
			r.g.a.queue.Do(job)
		}
		unblock()
		ctx, cancel := waitContext()
		if _, err := r.g.Checksum(ctx); err != nil {
			t.Error(err)
		}
		cancel()
	}
}

func TestEmptyCommandsAndValues(t *testing.T) {
	r := newRig(t, nil)
	id := r.session(1)
	for _, s := range []service.Session{{}, {ID: id, Seq: 1}, {ID: id, Seq: 1}} {
		ctx, cancel := waitContext()
		rec, err := r.g.Propose(ctx, service.Command{Session: s})
		cancel()
		if err != nil || value(rec) != 0 {
			t.Errorf("%+v %v", rec, err)
		}
	}
	if s := r.g.Status(); s.Number != 2 {
		t.Errorf("number %d", s.Number)
	}
}

func TestLargestCommand(t *testing.T) {
	r := newRig(t, nil)
	ctx, cancel := waitContext()
	defer cancel()
	if _, err := r.g.Propose(ctx, service.Command{Data: make([]byte, 1<<20)}); err != nil {
		t.Error(err)
	}
	if _, err := r.g.Propose(ctx, service.Command{Data: make([]byte, 1<<20+1)}); !errors.Is(err, engine.ErrTooLarge) || engine.HappenedOf(err) != engine.No {
		t.Error(err)
	}
}

// The benchmark shows what it costs to measure the stages of a command. Commands that are
// not measured must not become slower.
func BenchmarkPropose(b *testing.B) {
	for _, measure := range []bool{false, true} {
		b.Run(map[bool]string{false: "plain", true: "measured"}[measure], func(b *testing.B) {
			r := newRig(b, nil)
			b.ReportAllocs()
			for b.Loop() {
				if _, err := r.g.Propose(b.Context(), service.Command{Data: num(1), Measure: measure}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// Each command is counted once, before its caller has the answer: with its latency, or else with its error.
// The framework's own entries are not counted.
func TestCommandsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.cfg.Dir, r.cfg.Queues.ProposalBytes = "", 1000 })
		time.Sleep(time.Minute)
		if err := r.g.OpenSession(t.Context(), service.SessionID{1}, service.SessionOptions{}); err != nil {
			t.Fatal(err)
		}
		small, large := service.Command{Data: num(1)}, service.Command{Data: make([]byte, 1000)}
		r.engine.Hold()
		var answers sync.WaitGroup
		answers.Add(2)
		r.g.ProposeAsync(t.Context(), []service.Command{small, large}, func(int, service.Receipt, error) { answers.Done() })
		answers.Go(func() { _, _ = r.g.Propose(t.Context(), small) })
		answers.Go(func() { _, _ = r.g.Propose(t.Context(), large) })
		time.Sleep(time.Second / 4)
		r.engine.Release()
		answers.Wait()
		m := r.g.a.metrics
		if done, took := m.latency.total(), r.g.Latency().Seconds; done != 2 || took != 0.5 {
			t.Errorf("%d commands took %g s together", done, took)
		}
		registry := prometheus.NewRegistry()
		registry.MustRegister(m.outcomes[engine.No])
		if refused, err := registry.Gather(); err != nil || refused[0].Metric[0].Counter.GetValue() != 2 {
			t.Errorf("commands that did not happen: %v, %v", refused, err)
		}
	})
}

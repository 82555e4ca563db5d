//go:build unix

package chaos

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/lab/history"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

const (
	workers = 6
	// opWithin is the time limit of an operation. One operation in four has the shorter limit
	// hastyWithin. An operation that exceeds its limit has an unknown outcome.
	opWithin, hastyWithin = 4 * time.Second, 250 * time.Millisecond
	// pauseMax limits the random pause between two operations of one worker. Without pauses the
	// history would be too long to check. Short tests (without the flag -long) use the longer
	// restMax, to leave CPU time for the agents. But while the test waits for answers, the limit is
	// pauseMax.
	pauseMax, restMax = 8 * time.Millisecond, 150 * time.Millisecond
)

// load is a set of clients that keep working during all faults. Their work is divided into
// rounds, and at the end of each round the test checks its history. An operation with an
// unknown outcome makes a check slower. It affects only its own round, because each round has
// its own keys.
//
// Each worker also writes a log of keys that are written only once. Every acknowledged key must
// still exist at the end.
type load struct {
	t       *testing.T
	current atomic.Int64 // the number of the current round
	count   atomic.Int64 // answered operations
	failed  atomic.Int64 // operations that ended in an error
	hurry   atomic.Bool  // true while the test waits for answers
	stop    context.CancelFunc
	all     sync.WaitGroup
	workers []*worker

	mu     sync.Mutex
	rounds map[int64]*roundHistory
	acked  map[string]uint64 // acknowledged log keys, with the number of the command that wrote each
	tried  map[string]bool   // log keys whose write has an unknown outcome
}

type roundHistory struct {
	history.History
	busy int // number of running operations of this round
	idle chan struct{}
}

// startLoad starts the workers. Each has its own client, which knows all addresses and
// keeps its sessions.
func startLoad(t *testing.T, addresses []string) *load {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	l := &load{t: t, stop: cancel, rounds: map[int64]*roundHistory{}, acked: map[string]uint64{}, tried: map[string]bool{}}
	var clients []*client.Client
	for i := range workers {
		c, err := client.New(client.Config{Addresses: addresses})
		if err != nil {
			t.Fatal(err)
		}
		clients = append(clients, c)
		w := &worker{l: l, id: i, kv: c.Group(group).KV(), rng: rand.New(rand.NewPCG(*seed, uint64(i))), seen: map[string]kv.Item{}}
		l.workers = append(l.workers, w)
		l.all.Go(func() { w.run(ctx) })
	}
	t.Cleanup(func() {
		l.end()
		for _, c := range clients {
			_ = c.Close()
		}
	})
	return l
}

func (l *load) end() {
	l.stop()
	l.all.Wait()
}

// The method "more" waits until n further operations are answered.
func (l *load) more(n int64) {
	l.t.Helper()
	l.hurry.Store(true)
	defer l.hurry.Store(false)
	from := l.count.Load()
	eventually.NoError(l.t, fmt.Sprintf("%d more answers", n), func() error {
		if got := l.count.Load() - from; got < n {
			return fmt.Errorf("%d came", got)
		}
		return nil
	})
}

// round ends the current round, waits for its running operations and checks its
// history.
func (l *load) round(what string) {
	l.t.Helper()
	old := l.current.Add(1) - 1
	l.mu.Lock()
	h := l.rounds[old]
	if h == nil {
		l.mu.Unlock()
		return // no operation began in this round
	}
	for h.busy > 0 {
		h.idle = make(chan struct{})
		idle := h.idle
		l.mu.Unlock()
		<-idle
		l.mu.Lock()
	}
	delete(l.rounds, old)
	l.mu.Unlock()
	h.Verify(l.t, what, 2*time.Minute)
}

// enter registers a worker's operation in the current round.
func (l *load) enter() (int64, *roundHistory) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.current.Load()
	h := l.rounds[r]
	if h == nil {
		h = &roundHistory{}
		l.rounds[r] = h
	}
	h.busy++
	return r, h
}

// leave ends a worker's operation.
func (l *load) leave(h *roundHistory) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h.busy--; h.busy == 0 && h.idle != nil {
		close(h.idle)
		h.idle = nil
	}
}

// verify stops the load, checks the history of the last round, and checks that no
// acknowledged write is missing.
func (l *load) verify(addresses []string) {
	l.t.Helper()
	l.end()
	l.round("the last round")
	c, err := client.New(client.Config{Addresses: addresses})
	if err != nil {
		l.t.Fatal(err)
	}
	defer c.Close()
	l.present(c.Group(group).KV())
	l.t.Logf("%d operations were answered, %d failed; %d writes to the log were acknowledged",
		l.count.Load(), l.failed.Load(), len(l.acked))
	if len(l.acked) == 0 {
		l.t.Error("nothing was acknowledged, so the test proves nothing")
	}
}

// conclude ends a scenario. It checks that no acknowledged write is missing, and that all
// replicas have the same state.
func (c *agents) conclude(l *load) {
	c.t.Helper()
	l.verify(c.addresses())
	c.settled()
	c.same()
}

// present reads all log keys and compares them with the acknowledged writes.
func (l *load) present(group client.KV) {
	l.t.Helper()
	found := map[string]kv.Item{}
	for after, more := "", true; more; {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		items, next, err := group.List(ctx, kv.List{Prefix: "log/", After: after}, client.ReadOptions{})
		cancel()
		if err != nil {
			l.t.Fatalf("read the log back: %v", err)
		}
		for _, i := range items {
			found[i.Key] = i
			after = i.Key
		}
		more = next
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(l.acked)) {
		if i, ok := found[key]; !ok || string(i.Value) != key || i.Revision != l.acked[key] {
			l.t.Errorf(mark.Unsafe+"%s was acknowledged as command %d; found: %t, %q, revision %d", key, l.acked[key], ok, i.Value, i.Revision)
		}
	}
	for key := range found {
		if _, ok := l.acked[key]; !ok && !l.tried[key] {
			l.t.Errorf(mark.Unsafe+"%s is there, although its write was reported as not executed", key)
		}
	}
}

// worker is one client, which does one operation at a time.
type worker struct {
	l    *load
	id   int
	kv   client.KV
	rng  *rand.Rand
	seq  int
	seen map[string]kv.Item // for each key, the item that this worker last read or wrote; cas needs its revision
}

func (w *worker) run(ctx context.Context) {
	for ctx.Err() == nil {
		if w.rng.IntN(8) == 0 {
			w.writeLog()
		} else {
			w.step()
		}
		pause := pauseMax
		if !*long && !w.l.hurry.Load() {
			pause = restMax
		}
		select {
		case <-time.After(rand.N(pause)):
		case <-ctx.Done():
		}
	}
}

// within returns a context with the time limit of one operation. The end of the test does
// not cancel the context.
func (w *worker) within() (context.Context, context.CancelFunc) {
	d := opWithin
	if w.rng.IntN(4) == 0 {
		d = hastyWithin
	}
	return context.WithTimeout(context.Background(), d)
}

func (w *worker) fresh() string {
	w.seq++
	return fmt.Sprintf("%d.%06d", w.id, w.seq)
}

func (w *worker) writeLog() {
	ctx, cancel := w.within()
	defer cancel()
	key := "log/" + w.fresh()
	written, err := w.kv.Put(ctx, key, []byte(key), 0)
	w.l.mu.Lock()
	defer w.l.mu.Unlock()
	switch {
	case err == nil:
		w.l.acked[key] = written.Revision
	case client.HappenedOf(err) != client.No:
		w.l.tried[key] = true
	}
	w.l.answered(err)
}

// step does one operation and adds it to the history.
func (w *worker) step() {
	round, h := w.l.enter()
	defer w.l.leave(h)
	a := w.draw(round)
	call := h.Begin(w.id, a)
	ctx, cancel := w.within()
	defer cancel()
	out, err := w.do(ctx, a)
	switch {
	case err == nil:
		call.Answered(out)
	case client.HappenedOf(err) != client.No:
		call.Unanswered()
	}
	w.l.answered(err)
}

func (w *worker) draw(round int64) history.Input {
	a := history.Input{Key: fmt.Sprintf("r%d/k%d", round, w.rng.IntN(4))}
	switch n := w.rng.IntN(10); {
	case n < 3:
		a.Kind, a.Value = history.Put, w.fresh()
	case n < 5:
		// A real cas names a revision. The history can have the value instead, because every
		// value is written only once.
		a.Kind, a.Value, a.Expect = history.CAS, w.fresh(), string(w.seen[a.Key].Value)
	case n < 7:
		a.Kind = history.Get
	default:
		a.Kind, a.Key = history.Add, fmt.Sprintf("r%d/n%d", round, w.rng.IntN(2))
		if n == 9 {
			a.Kind = history.Count
		}
	}
	return a
}

func (w *worker) do(ctx context.Context, a history.Input) (history.Output, error) {
	switch a.Kind {
	case history.Put:
		r, err := w.kv.Put(ctx, a.Key, []byte(a.Value), 0)
		if err == nil {
			w.seen[a.Key] = kv.Item{Value: []byte(a.Value), Revision: r.Revision}
		}
		return history.Output{}, err
	case history.CAS:
		r, err := w.kv.CAS(ctx, a.Key, w.seen[a.Key].Revision, []byte(a.Value), 0)
		if errors.Is(err, client.ErrConflict) {
			return history.Output{Refused: true}, nil
		}
		if err == nil {
			w.seen[a.Key] = kv.Item{Value: []byte(a.Value), Revision: r.Revision}
		}
		return history.Output{}, err
	case history.Add:
		r, err := w.kv.Add(ctx, a.Key, 1)
		return history.Output{Number: r.Number}, err
	}
	item, found, _, err := w.kv.Get(ctx, a.Key, client.ReadOptions{})
	if err != nil || !found {
		return history.Output{}, err
	}
	if a.Kind == history.Get {
		w.seen[a.Key] = item
		return history.Output{Value: string(item.Value)}, nil
	}
	var n int64
	_, err = fmt.Sscan(string(item.Value), &n)
	return history.Output{Number: n}, err
}

// expectedCodes are the errors that a client may get while the cluster has a fault. Any
// other error fails the test.
var expectedCodes = []string{
	pb.CodeNotLeader, pb.CodeNoQuorum, pb.CodeBusy, pb.CodeOutcomeUnknown, pb.CodeDeadline, pb.CodeMachineDown, pb.CodeStopped, pb.CodeUnavailable,
}

func (l *load) answered(err error) {
	if err == nil {
		l.count.Add(1)
		return
	}
	l.failed.Add(1)
	if !slices.Contains(expectedCodes, client.CodeOf(err)) {
		l.t.Errorf("a client got %s: %v", client.CodeOf(err), err)
	}
}

package compare

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

const (
	// opWithin is the timeout of an operation.
	opWithin = 10 * time.Second
	// drainWithin is how long operations in flight may take after the load has stopped.
	drainWithin = 3 * time.Second
	// tickS is the length of a Tick in a timeline, in seconds.
	tickS = 0.1
	// shards is the number of tallies, which the clients share. One histogram for each client
	// would use too much memory, and with a single one the clients would wait for each other.
	shards = 16
)

// Offered is one load: either a number of clients that each wait for their answers (closed
// loop), or a rate in operations a second (open loop).
type Offered struct {
	Clients int
	Rate    float64
}

// traffic is a set of clients that send operations until they are stopped. The tallies
// count all answers. The witness records some operations in full, so that a Verdict can say
// whether their answers were correct.
type traffic struct {
	to      Client
	keys    *keyspace
	offered Offered
	began   time.Time
	stopped atomic.Bool
	starts  *schedule // nil in a closed loop
	cut     context.CancelFunc
	ends    context.Context // parent of the contexts of all operations; the function "cut" cancels it
	all     sync.WaitGroup
	tallies [shards]*tally
	witness *witness
	windows atomic.Pointer[window] // the newest
	bySite  *window                // covers the whole load; nil without a layout
}

// startTraffic starts new clients. The seed decides their arrivals.
func startTraffic(to Client, keys *keyspace, o Offered, arrivals, seed string) *traffic {
	t := &traffic{to: to, keys: keys, offered: o}
	if o.Rate > 0 {
		t.starts = newSchedule(o.Rate, arrivals, seed)
	}
	t.ends, t.cut = context.WithCancel(context.Background())
	for i := range t.tallies {
		t.tallies[i] = newTally()
	}
	t.witness, t.began = newWitness(t.workers(), keys), time.Now()
	if keys.work.Layout != nil {
		t.bySite = t.watch(t.began, math.MaxInt64)
	}
	for i := range t.workers() {
		c := &caller{t: t, id: i, draws: t.keys.client(i), tally: t.tallies[i%shards], probes: newPacer(i, t.workers())}
		if t.offered.Rate > 0 {
			t.all.Go(c.openLoop)
		} else {
			t.all.Go(c.closedLoop)
		}
	}
	return t
}

// watch records the latencies of the operations that are due within a time. Only one goroutine may call it.
func (t *traffic) watch(from time.Time, length time.Duration) *window {
	w := &window{from: from, length: length, histograms: map[source]*hdrhistogram.Histogram{}}
	w.next = t.windows.Load()
	t.windows.Store(w)
	return w
}

// workers returns the number of workers. In an open loop, each operation in flight needs a
// worker. If all workers are busy, the next operation starts late, and its latency includes
// the delay. There are enough workers for operations that take a quarter of a second longer
// than the network and the disks explain.
func (t *traffic) workers() int {
	if t.offered.Rate == 0 {
		return t.offered.Clients
	}
	const quarter = time.Second / 4
	more := float64(quarter+t.keys.work.leewayWithLoss()) / float64(quarter)
	return int(min(min(max(t.offered.Rate/4, 16), 4096)*more, clientsMax))
}

// stop ends the load and waits for the operations in flight. In a closed loop, answers
// after the end of the load count only for the verdict. In an open loop they also count
// for latency, because otherwise the slowest operations would be missing.
func (t *traffic) stop() totals {
	length := time.Since(t.began)
	t.stopped.Store(true)
	late := time.AfterFunc(drainWithin, t.cut)
	t.all.Wait()
	late.Stop()
	t.cut()
	took := length
	for _, y := range t.tallies {
		took = max(took, y.last)
	}
	h := t.sum(took)
	if t.starts != nil {
		h.reached = t.starts.reached(h.done, length, took, t.keys.work.leewayWithLoss())
	}
	return h
}

// caller is one client, or one worker of an open loop.
type caller struct {
	*draws
	t     *traffic
	id    int
	tally *tally
	// ctx has the deadline for all operations that start within a short time. A context
	// for each operation would be most of a client's cost.
	ctx    context.Context
	cancel context.CancelFunc
	renew  time.Time
	probes pacer
}

func (c *caller) closedLoop() {
	defer c.end()
	for now := time.Now(); !c.t.stopped.Load(); {
		c.do(now, now)
		now = time.Now()
	}
}

// openLoop starts operations on schedule. Latency counts from the scheduled start, even if
// the operation starts late because earlier ones are still in flight.
func (c *caller) openLoop() {
	defer c.end()
	for {
		due, ok := c.t.starts.await(c.t.began, c.t.stopped.Load)
		if !ok {
			return
		}
		c.do(due, time.Now())
	}
}

func (c *caller) end() {
	if c.cancel != nil {
		c.cancel()
	}
}

// within returns the context for an operation that starts now.
func (c *caller) within(now time.Time) context.Context {
	if now.After(c.renew) {
		c.end()
		c.ctx, c.cancel = context.WithDeadline(c.t.ends, now.Add(opWithin))
		c.renew = now.Add(opWithin / 10)
	}
	return c.ctx
}

// do executes one operation, either of the workload or of the witness.
func (c *caller) do(due, now time.Time) {
	ctx := c.within(now)
	var a Answer
	var err error
	if c.probes.due(now, c.t.workers()) && c.t.witness.open() {
		a, err = c.t.witness.probe(ctx, c.t.to, c.id, c.value)
	} else {
		op, writeBack := c.next()
		a, err = c.timed(ctx, op, due)
		if err == nil && writeBack {
			retries := a.Retries
			a, err = c.timed(ctx, Op{Kind: Put, Key: op.Key, Value: c.value}, time.Now())
			a.Retries += retries
		}
	}
	if isAnswer(err) && a.Order > 0 {
		c.t.witness.orders.add(a.Order)
	}
	if end := time.Now(); c.t.counts() {
		c.tally.add(end.Sub(c.t.began), end.Sub(due), a.Retries, err)
	}
	if !isAnswer(err) {
		backOff(c.t.ends, now)
	}
}

// timed executes an operation of the workload, and records its latency as a write's or a read's.
func (c *caller) timed(ctx context.Context, op Op, due time.Time) (Answer, error) {
	a, err := c.t.to.Do(ctx, op)
	if isAnswer(err) && c.t.counts() {
		took := time.Since(due)
		c.tally.addByKind(op.writes(), took)
		for w := c.t.windows.Load(); w != nil; w = w.next {
			w.add(source{a.site, op.writes()}, due, took)
		}
	}
	return a, err
}

// counts reports whether an answer that comes now is part of the figures: see stop.
func (t *traffic) counts() bool { return t.offered.Rate > 0 || !t.stopped.Load() }

// backOff delays a client whose operation failed at once, so that it does not retry in a
// busy loop.
func backOff(ctx context.Context, began time.Time) {
	const least = 5 * time.Millisecond
	if time.Since(began) < least {
		notify.Sleep(ctx, least)
	}
}

func kindOf(err error) string {
	if code := client.CodeOf(err); code != "" {
		return code
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return "deadline"
	}
	return "other"
}

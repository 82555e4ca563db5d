package admission

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// Config is what a Valve needs of its replica.
type Config struct {
	Group string
	// Exempt lets everything pass.
	Exempt bool
	// WaitingMax and WaitingBytesMax limit the requests that wait.
	WaitingMax, WaitingBytesMax int
}

// A Batch is requests that have arrived together. Each is either started or rejected, once. No method may block.
type Batch interface {
	Len() int
	// Describe and Keep are called during Valve.Wait, Keep for each request that will wait. They must not use the Valve.
	Describe(i int) Request
	Keep(i int)
	// IsFutile reports whether the replica now refuses all requests for a reason of its own. They are then started at
	// once, so that their callers learn it. It must be true once the replica is closed.
	IsFutile() bool
	// Start gets the requests from one index up to another, and reports them to the backlog before it returns.
	Start(from, to int)
	Reject(i int, err error)
}

// A call is one call of Valve.Wait.
type call struct {
	Batch
	ctx   context.Context
	waits []bool // for each request that the queue has taken, whether it is still there
	next  int    // the first that is
}

func (c *call) hasHungUp() bool { return errors.Is(c.ctx.Err(), context.Canceled) }

// A Valve runs a queue. It is safe for concurrent use, and has a goroutine only while requests wait.
type Valve struct {
	exempt   bool
	busy     *engine.Error
	since    time.Time
	progress chan struct{} // capacity 1; wakes the pump

	mu       sync.Mutex // also guards the backlog
	forecast func(instant) forecast
	queue    queue
	pumping  bool // nothing passes meanwhile, or it could overtake what the pump is about to start
	rates    rates
	rejected uint64
}

func (v *Valve) init(cfg Config, what string, f func(instant) forecast) {
	v.exempt, v.since, v.progress = cfg.Exempt, time.Now(), make(chan struct{}, 1)
	v.forecast = func(now instant) forecast { return v.queue.costs.correct(f(now)) }
	v.busy = engine.ErrBusy.Because("group %q has more %s than it can execute in time, and did not start this one: retry after a pause", cfg.Group, what)
	v.queue = queue{countMax: cfg.WaitingMax, bytesMax: cfg.WaitingBytesMax, byClient: map[uint64]*line{}}
	v.queue.costs.byClient = map[uint64]clientCost{}
}

func (v *Valve) now() instant { return time.Since(v.since) }

func (v *Valve) deadline(ctx context.Context) instant {
	if d, ok := ctx.Deadline(); ok {
		return max(0, d.Sub(v.since))
	}
	return never
}

// Pass reports whether n requests may start now. If not, the caller gives them to Wait.
func (v *Valve) Pass(ctx context.Context, n int) bool {
	if v.exempt {
		return true
	}
	deadline := v.deadline(ctx)
	v.mu.Lock()
	defer v.mu.Unlock()
	now := v.now()
	if v.pumping || !v.queue.passes(now, v.forecast(now), n, deadline) {
		return false
	}
	v.rates.add(now, n, 0, 0)
	return true
}

// Wait starts each request when its turn has come, or rejects it with ErrBusy. It does not block.
func (v *Valve) Wait(ctx context.Context, b Batch) {
	c, deadline, futile := &call{Batch: b, ctx: ctx}, v.deadline(ctx), b.IsFutile()
	var rejected []ticket
	v.mu.Lock()
	if futile && !v.pumping || ctx.Err() != nil {
		v.mu.Unlock()
		b.Start(0, b.Len())
		return
	}
	now := v.now()
	f := v.forecastLocked(now, futile)
	for i := range b.Len() {
		if t := (ticket{b.Describe(i), c, i, now, deadline}); rejected == nil && v.queue.add(now, f, t) {
			b.Keep(i)
		} else {
			rejected = append(rejected, t)
		}
	}
	if !v.pumping && v.queue.count > 0 {
		v.pumping = true
		go v.pump(b.IsFutile)
	}
	v.unlockAndAnswer(now, f, nil, rejected)
}

func (v *Valve) forecastLocked(now instant, futile bool) forecast {
	if futile {
		return unlimited
	}
	f := v.forecast(now)
	if f.holdUp == 0 {
		return f
	}
	if r := v.rates.overload(now); r.Offered > r.Served*3/2 { // then there are many slow requests, and not one
		f.spare = 0
	} else { // the estimates include the hold-up many times, so they must reject nothing that can outlast it
		f.latency, f.each, f.overrun = min(f.latency, f.holdUp*3/2), 0, 0
	}
	return f
}

// Wake has Batch.IsFutile asked now, and not at the next sweep.
func (v *Valve) Wake() { notify.Poke(v.progress) }

func (v *Valve) wakeLocked() {
	if v.pumping {
		v.Wake()
	}
}

// pump runs until nothing waits.
func (v *Valve) pump(isFutile func() bool) {
	sweeps := time.NewTicker(sweepEvery)
	defer sweeps.Stop()
	for sweep := false; ; {
		v.step(isFutile(), sweep)
		v.mu.Lock()
		more := v.queue.count > 0
		v.pumping = more
		hasRoom := v.forecast(v.now()).room > 0
		v.mu.Unlock()
		if !more {
			return
		}
		if hasRoom {
			v.Wake()
		}
		select {
		case <-v.progress:
			sweep = false
		case <-sweeps.C:
			sweep = true
		}
	}
}

func (v *Valve) step(futile, sweep bool) {
	v.mu.Lock()
	now := v.now()
	v.queue.costs.dropFrom(v.forecast(now).next)
	f := v.forecastLocked(now, futile)
	var removed []ticket
	if sweep {
		removed = v.queue.sweep(now, f, (*call).hasHungUp)
	}
	start, late := v.queue.take(now, f)
	v.unlockAndAnswer(now, f, start, append(removed, late...))
}

// unlockAndAnswer counts the decisions, and carries them out without the lock.
func (v *Valve) unlockAndAnswer(now instant, f forecast, start, rejected []ticket) {
	var wait time.Duration
	for _, t := range start {
		wait = max(wait, now-t.arrived)
	}
	v.rates.add(now, len(start), len(rejected), wait)
	v.rejected += uint64(len(rejected))
	busy := *v.busy
	busy.RetryAfter = v.queue.retryAfter(f)
	v.mu.Unlock()
	for len(start) > 0 {
		first, n := start[0], 1
		for n < len(start) && start[n].call == first.call && start[n].index == first.index+n {
			n++
		}
		first.call.Start(first.index, first.index+n)
		start = start[n:]
	}
	for _, t := range rejected {
		t.call.Reject(t.index, &busy)
	}
}

// Status is a Valve's state at one moment.
type Status struct {
	Waiting  int
	Rejected uint64 // since the valve was made
}

// Status returns the present state.
func (v *Valve) Status() Status {
	v.mu.Lock()
	defer v.mu.Unlock()
	return Status{v.queue.count, v.rejected}
}

// Overload is zero unless the valve has kept rejecting or delaying requests since the machine began to run.
func (v *Valve) Overload(runsSince time.Time) service.Rates {
	v.mu.Lock()
	defer v.mu.Unlock()
	counted := v.rates.after(runsSince.Sub(v.since))
	return counted.overload(v.now())
}

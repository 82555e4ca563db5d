package admission

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

const ms = time.Millisecond

var testConfig = Config{WaitingMax: 16 << 10, WaitingBytesMax: 64 << 20}

// A model is a valve in front of a machine whose time is that of a synctest bubble.
type model struct {
	*Valve
	start   func(*job)
	machine chan struct{} // held while the machine works; nil for queries
}

// occupy keeps the machine busy.
func (m *model) occupy(d time.Duration) {
	m.machine <- struct{}{}
	time.Sleep(d)
	<-m.machine
}

// A job is a Batch of one request.
type job struct {
	Request
	m                 *model
	ctx               context.Context
	cost              time.Duration
	number            uint64
	started, answered chan struct{}
	rejected          chan error
}

func (j *job) Len() int                { return 1 }
func (j *job) Describe(int) Request    { return j.Request }
func (j *job) Keep(int)                {}
func (j *job) IsFutile() bool          { return false }
func (j *job) Start(int, int)          { close(j.started); j.m.start(j) }
func (j *job) Reject(_ int, err error) { j.rejected <- err }

// worker returns the input of a goroutine that gets all waiting jobs at once.
func worker(t *testing.T, work func([]*job)) chan<- *job {
	jobs := make(chan *job, 1<<16)
	go func() {
		for j := <-jobs; j != nil; j = <-jobs {
			time.Sleep(time.Microsecond) // for the others of this instant
			batch := []*job{j}
			for len(jobs) > 0 {
				batch = append(batch, <-jobs)
			}
			work(batch)
		}
	}()
	t.Cleanup(func() { time.Sleep(time.Hour); jobs <- nil })
	return jobs
}

func commandModel(t *testing.T, roundTrip, perBatch time.Duration) *model {
	return modelBehind(t, NewCommands(testConfig), roundTrip, perBatch)
}

func modelBehind(t *testing.T, v *Commands, roundTrip, perBatch time.Duration) *model {
	var mu sync.Mutex
	var committed, applied engine.Position
	m := &model{Valve: &v.Valve, machine: make(chan struct{}, 1)}
	log := worker(t, func(batch []*job) {
		v.BeginBatch(len(batch))
		took := perBatch
		for _, j := range batch {
			took += j.cost
		}
		m.occupy(took)
		applied += engine.Position(len(batch))
		v.EndBatch(applied, true)
		v.Applied(applied)
		for _, j := range batch {
			close(j.answered)
		}
	})
	m.start = func(j *job) {
		v.Proposed(1)
		time.AfterFunc(roundTrip, func() {
			mu.Lock()
			defer mu.Unlock()
			committed++
			v.Committed([]engine.Entry{{Position: committed, Kind: engine.KindCommand}})
			v.Resolved(1, true)
			log <- j
		})
	}
	return m
}

// queryModel runs every query that it gets, as the plugins of earlier releases do.
func queryModel(t *testing.T, parallel bool) *model {
	v := NewQueries(testConfig)
	run := func(j *job) {
		if time.Sleep(j.cost); j.ctx.Err() == nil {
			v.Answered(j.number)
			close(j.answered)
		}
	}
	serial := worker(t, func(batch []*job) {
		for _, j := range batch {
			run(j)
		}
	})
	var mu sync.Mutex
	return &model{Valve: &v.Valve, start: func(j *job) {
		mu.Lock()
		defer mu.Unlock()
		if j.number = v.Started(1); parallel {
			go run(j)
		} else {
			serial <- j
		}
	}}
}

func near(t *testing.T) *model   { return commandModel(t, 2*ms, 0) }
func far(t *testing.T) *model    { return commandModel(t, 80*ms, 0) }
func serial(t *testing.T) *model { return queryModel(t, false) }

// A load is requests of one client.
type load struct {
	client, others uint64 // the requests are spread over so many other clients too
	cost, timeout  time.Duration
	uneven         bool // every tenth request has nearly all of the cost
	hangsUp        bool // the valve is not told the timeout
}

type outcomes struct {
	ok, rejected, early, unknown int // early counts the rejections without a wait
	slowest                      time.Duration
}

// offer spreads n requests over a time, and returns a function that waits for their outcomes.
func (m *model) offer(l load, n int, over time.Duration) func() outcomes {
	var mu sync.Mutex
	var all sync.WaitGroup
	var o outcomes
	random := rand.New(rand.NewPCG(1, 2))
	for i := range uint64(n) {
		ctx, cancel := context.WithTimeout(context.Background(), l.timeout)
		j := &job{Request: Request{Client: l.client + i%(l.others+1)<<32}, m: m, ctx: ctx, cost: l.cost,
			started: make(chan struct{}), answered: make(chan struct{}), rejected: make(chan error, 1)}
		if l.hangsUp {
			var hangUp context.CancelFunc
			j.ctx, hangUp = context.WithCancel(context.Background())
			context.AfterFunc(ctx, hangUp)
		}
		if l.uneven {
			if j.cost = l.cost / 10; random.IntN(10) == 0 {
				j.cost = 9 * l.cost
			}
		}
		if m.Pass(j.ctx, 1) {
			j.Start(0, 1)
		} else {
			m.Wait(j.ctx, j)
		}
		all.Go(func() {
			defer cancel()
			began, count := time.Now(), &o.unknown
			select {
			case <-j.answered:
				count = &o.ok
			case <-j.rejected:
				count = &o.rejected
			case <-ctx.Done():
			}
			mu.Lock()
			defer mu.Unlock()
			*count++
			if o.slowest = max(o.slowest, time.Since(began)); time.Since(began) == 0 {
				o.early++
			}
		})
		time.Sleep(over / time.Duration(n))
	}
	return func() outcomes { all.Wait(); return o }
}

func TestSpikeCostsOnlyTheExcess(t *testing.T) {
	usual := load{cost: 20 * ms, timeout: 2 * time.Second}
	for name, c := range map[string]struct {
		model func(*testing.T) *model
		load
		times int
	}{
		"three times":          {near, usual, 3},
		"ten times":            {near, usual, 10},
		"distant replicas":     {far, usual, 3},
		"cheap commands":       {near, load{cost: 2 * ms, timeout: time.Second}, 3},
		"expensive commands":   {near, load{cost: 400 * ms, timeout: 5 * time.Second}, 3},
		"uneven costs":         {near, load{cost: 20 * ms, timeout: 2 * time.Second, uneven: true}, 3},
		"short timeouts":       {near, load{cost: 20 * ms, timeout: 150 * ms}, 3},
		"callers that hang up": {near, load{cost: 20 * ms, timeout: 2 * time.Second, hangsUp: true}, 3},
		"queries":              {serial, usual, 10},
		"expensive queries":    {serial, load{cost: 400 * ms, timeout: 2 * time.Second}, 3},
		"readers that hang up": {serial, load{cost: 20 * ms, timeout: 2 * time.Second, hangsUp: true}, 3},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const capacity = 1000
				m, length := c.model(t), capacity*c.cost
				m.offer(load{cost: 50 * time.Microsecond, timeout: time.Second}, 20, time.Second) // the costs change
				m.offer(c.load, c.times*capacity/2, length/2)
				spike := m.offer(c.load, c.times*capacity, length)
				if r := m.Overload(m.since); r.Offered < 1.5*r.Served || r.Served == 0 {
					t.Errorf("the rates in the spike are %+v", r)
				}
				m.offer(c.load, int(c.timeout/c.cost/2), c.timeout)
				after := m.offer(c.load, 100, 200*c.cost)()
				o := spike()
				t.Logf("%+v", o)
				if o.ok < capacity*9/10 || o.unknown > c.times*capacity/100 || o.early < o.rejected/4 {
					t.Errorf("in the spike: %+v", o)
				}
				if time.Sleep(6 * time.Second); after.ok != 100 || m.Overload(m.since) != (service.Rates{}) {
					t.Errorf("after the spike: %+v, %+v", after, m.Status())
				}
			})
		})
	}
}

func TestBurstThatCanFinishSucceeds(t *testing.T) {
	for name, c := range map[string]struct {
		model func(*testing.T) *model
		load
		n int
	}{
		"slow machine":          {near, load{cost: 20 * ms, timeout: 12 * time.Second}, 512},
		"one round trip":        {far, load{cost: 10 * time.Microsecond, timeout: 100 * ms}, 512},
		"a sync for each batch": {func(t *testing.T) *model { return commandModel(t, ms, 10*ms) }, load{timeout: time.Second}, 5000},
		"a very slow sync":      {func(t *testing.T) *model { return commandModel(t, ms, 200*ms) }, load{timeout: 5 * time.Second}, 512},
		"parallel queries":      {func(t *testing.T) *model { return queryModel(t, true) }, load{cost: 200 * ms, timeout: 5 * time.Second}, 512},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := c.model(t)
				m.offer(c.load, 5, 5*time.Second)
				o := m.offer(c.load, c.n, 0)()
				t.Logf("%+v", o)
				if o.ok != c.n {
					t.Errorf("%+v", o)
				}
			})
		})
	}
}

func TestThrottleTakesAQuarterOfTheCapacity_extended(t *testing.T) {
	for _, cost := range []time.Duration{5 * ms, 20 * ms, 400 * ms} {
		synctest.Test(t, func(t *testing.T) {
			const capacity = 1000
			v := NewCommands(testConfig)
			v.Throttle(true)
			m, l := modelBehind(t, v, 2*ms, 0), load{cost: cost, timeout: time.Second + 10*cost}
			if o := m.offer(l, capacity*7/10, capacity*cost)(); o.ok != capacity*7/10 || o.slowest > cost+10*ms {
				t.Errorf("%v, below the limit: %+v", cost, o)
			}
			m.offer(l, 3*capacity, capacity*cost)
			if o := m.offer(l, 3*capacity, capacity*cost)(); o.ok < capacity*65/100 || o.ok > capacity*85/100 || o.unknown > 0 {
				t.Errorf("%v, in a spike: %+v", cost, o)
			}
		})
	}
}

func TestLastingQueueIsAnOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := near(t)
		defer m.offer(load{cost: 20 * ms, timeout: time.Minute}, 900, 6*time.Second)()
		if s := m.Status(); s.Rejected != 0 || m.Overload(m.since).Wait < 3*time.Second {
			t.Errorf("%+v", s)
		}
	})
}

func TestStartOfTheMachineIsNoOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := near(t)
		const start = 3500 * ms
		go m.occupy(start)
		defer m.offer(load{cost: ms, timeout: 500 * ms}, 500, 5*time.Second)()
		if all, since := m.Overload(m.since), m.Overload(m.since.Add(start)); all == (service.Rates{}) || since != (service.Rates{}) {
			t.Errorf("%+v including the start, and %+v after it", all, since)
		}
	})
}

func TestImpatientClientDoesNotShortenOtherTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := near(t)
		m.offer(load{client: 1, cost: 20 * ms, timeout: 500 * ms, hangsUp: true}, 300, 2*time.Second)
		if o := m.offer(load{client: 2, cost: 20 * ms, timeout: 30 * time.Second}, 300, 0)(); o.ok != 300 {
			t.Errorf("%+v", o)
		}
	})
}

func TestHangUpsOfSeveralClientsSetEveryTimeout(t *testing.T) {
	var p patience
	for client := range uint64(hangUpsMin) {
		p.observe(0, client, time.Second)
	}
	if got := p.limit(0, hangUpsMin); got != time.Second {
		t.Errorf("a further client has the timeout %v", got)
	}
}

func TestCallersOutlastAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, l := near(t), load{cost: ms / 2, timeout: 5 * time.Second}
		m.offer(l, 10, time.Second)
		m.offer(load{cost: 3 * time.Second, timeout: time.Minute}, 1, 0)
		if o := m.offer(l, 2500, 5*time.Second)(); o.ok != 2500 {
			t.Errorf("%+v", o)
		}
	})
}

func TestGreedyClientDoesNotStarveAModestOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := near(t)
		m.queue.countMax = 512
		go m.offer(load{client: 1, cost: 20 * ms, timeout: time.Minute}, 3000, 6*time.Second)
		time.Sleep(2 * time.Second)
		if o := m.offer(load{client: 2, cost: 20 * ms, timeout: time.Second}, 30, 3*time.Second)(); o.ok != 30 {
			t.Errorf("%+v", o)
		}
		if s := m.Status(); s.Waiting > 512 || s.Rejected == 0 {
			t.Errorf("the queue has no limit: %+v", s)
		}
	})
}

func TestQuickQueriesOvertakeHungOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := queryModel(t, true)
		m.offer(load{cost: time.Minute, timeout: time.Minute}, 100, 0)
		time.Sleep(10 * time.Second)
		if o := m.offer(load{cost: ms, timeout: 100 * ms}, 1000, time.Second)(); o.ok != 1000 {
			t.Errorf("%+v", o)
		}
	})
}

func TestAcknowledgedCommandIsNotStarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := near(t)
		m.offer(load{cost: 10 * ms, timeout: time.Minute}, 100, 0)
		wait := func(r Request) *job {
			j := &job{Request: r, m: m, started: make(chan struct{}), answered: make(chan struct{}), rejected: make(chan error, 1)}
			m.Wait(t.Context(), j)
			return j
		}
		first, second := wait(Request{Seq: 1}), wait(Request{Seq: 2, AckedBelow: 2})
		if err := <-first.rejected; !errors.Is(err, engine.ErrBusy) || engine.AsError(err).RetryAfter == 0 {
			t.Error(err)
		}
		select {
		case <-first.started:
			t.Error(mark.Unsafe + "a rejected command was started")
		case <-second.answered:
		}
	})
}

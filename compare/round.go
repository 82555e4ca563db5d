package compare

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/lab/cputime"
)

func (r *run) loads(ctx context.Context, s *stage) error {
	for _, o := range r.Loads {
		if err := r.load(ctx, s, o); err != nil || ctx.Err() != nil {
			return err
		}
	}
	if !r.Auto {
		return nil
	}
	for rate, step := float64(AutoFrom), 0; step < autoSteps && ctx.Err() == nil; rate, step = rate*2, step+1 {
		if err := r.load(ctx, s, Offered{Rate: rate}); err != nil {
			return err
		}
		load := r.loadOf(s.engine, Offered{Rate: rate})
		if n := len(load.Rounds); n > 0 && load.Reached(load.Rounds[n-1]) < keptMin && r.saturated[s.engine] == 0 {
			r.saturated[s.engine] = rate // the engine's later turns also end with this rate
		}
		if rate == r.saturated[s.engine] {
			break
		}
	}
	return nil
}

// loadOf returns the results of an engine under a load, and adds an empty Load if there are
// none.
func (r *run) loadOf(engine string, o Offered) *Load {
	for i := range r.result.Loads {
		if l := &r.result.Loads[i]; l.Engine == engine && l.Clients == o.Clients && l.Rate == o.Rate {
			return l
		}
	}
	l := Load{Engine: engine, Clients: o.Clients, Rate: o.Rate}
	l.LeastWriteUS, l.LeastReadUS = least(r.Work, r.result.Host, r.result.Engines[position(r.result, engine)])
	r.result.Loads = append(r.result.Loads, l)
	return &r.result.Loads[len(r.result.Loads)-1]
}

func (o Offered) String() string { return Load{Clients: o.Clients, Rate: o.Rate}.At() }

// load runs one load for one round and checks the clients' history.
func (r *run) load(ctx context.Context, s *stage, o Offered) error {
	r.doing("%s: %s", s.engine, o)
	if err := s.goHome(ctx); err != nil {
		return err
	}
	length := r.Work.roundLength()
	startTraffic(s.client, s.keys, o, fmt.Sprintf("w%d.%s", s.turn, o)).stopAfter(ctx, r.Work.warmUp())
	if ctx.Err() != nil {
		return nil
	}
	runtime.GC() // do not measure the garbage of the previous round
	before, err := s.cluster.Usage(ctx)
	if err != nil {
		return fmt.Errorf("%s: %w", o, err)
	}
	began := time.Since(r.result.Started)
	ownBefore, _ := cputime.Used()
	lag := watchLag(ctx, s.cluster)
	t := startTraffic(s.client, s.keys, o, fmt.Sprintf("%d.%s", s.turn, o))
	h := t.stopAfter(ctx, length)
	ownAfter, _ := cputime.Used()
	behind := lag()
	// Even after Ctrl-C, finish the verdict on a round that the user has waited for.
	late, cancel := context.WithTimeout(context.WithoutCancel(ctx), readBackWithin+opWithin)
	defer cancel()
	after, err := s.cluster.Usage(late)
	if err != nil {
		return fmt.Errorf("%s: %w", o, err)
	}
	if ctx.Err() != nil && h.took < min(length/2, 2*time.Second) {
		return nil // too short to be of use
	}
	round := h.round()
	round.BeganS, round.Cost = began.Seconds(), costOf(before, after, ownAfter-ownBefore, h.done)
	round.Cost.LagEntries = behind
	round.Verdict = t.witness.verdict(late, s.client)
	if round.Problem = s.cluster.Trouble(); round.Problem != "" {
		r.problem("engine %s: %s", s.engine, round.Problem)
	}
	load := r.loadOf(s.engine, o)
	load.Rounds = append(load.Rounds, round)
	r.found("%s: %s: %s", s.engine, o, round.brief())
	r.advance(r.Work.loadTakes())
	if round.Problem != "" {
		return errors.New("the rest of this turn was skipped")
	}
	return nil
}

// stopAfter stops the load after d, or earlier if ctx ends.
func (t *traffic) stopAfter(ctx context.Context, d time.Duration) totals {
	notify.Sleep(ctx, d)
	return t.stop()
}

// fillKeys writes every key once if the workload has reads.
func (s *stage) fillKeys(ctx context.Context) error {
	if !s.keys.work.hasReads() {
		return nil
	}
	return s.write(ctx, int64(s.keys.work.Keys))
}

// write performs the given number of writes, and cycles through the keys.
func (s *stage) write(ctx context.Context, times int64) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var next atomic.Int64
	var all sync.WaitGroup
	for i := range fillers {
		all.Go(func() {
			value := s.keys.client(i).value
			for n := next.Add(1) - 1; n < times && ctx.Err() == nil; n = next.Add(1) - 1 {
				if _, err := s.client.Do(ctx, s.keys.write(n, value)); !isAnswer(err) {
					stop(err)
				}
			}
		})
	}
	all.Wait()
	return context.Cause(ctx)
}

// fillers is the number of concurrent writers.
const fillers = 256

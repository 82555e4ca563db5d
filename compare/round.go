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
	for _, o := range r.otherLoads() {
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
	l.LeastWriteUS, l.LeastReadUS = least(r.Work, r.result.Host, r.result.engine(engine))
	r.result.Loads = append(r.result.Loads, l)
	return &r.result.Loads[len(r.result.Loads)-1]
}

func (o Offered) String() string { return Load{Clients: o.Clients, Rate: o.Rate}.At() }

// load adds a round to an engine's results under a load.
func (r *run) load(ctx context.Context, s *stage, o Offered) error {
	r.doing("%s: %s", s.engine, o)
	round, ok, err := r.round(ctx, s, o, r.Work.Arrivals, s.home())
	if ok {
		load := r.loadOf(s.engine, o)
		load.Rounds = append(load.Rounds, round)
		r.found("%s: %s: %s", s.engine, o, round.brief())
	}
	return err
}

// round runs one load for one round and checks the clients' history. On a layout, the leader is in the given site.
// It returns false if there is no round. After an error, with or without a round, the cluster is of no more use.
func (r *run) round(ctx context.Context, s *stage, o Offered, arrivals, leader string) (round Round, ok bool, err error) {
	err = s.leadFrom(ctx, leader)
	if err != nil {
		return round, false, err
	}
	start := func(seed string) *traffic {
		return startTraffic(s.client, s.keys, o, arrivals, fmt.Sprintf("%s%d.%s", seed, s.turn, o))
	}
	length := r.Work.roundLength()
	start("w").stopAfter(ctx, r.Work.warmUp())
	if ctx.Err() != nil {
		return round, false, nil
	}
	runtime.GC() // do not measure the garbage of the previous round
	before, err := s.cluster.Usage(ctx)
	if err != nil {
		return round, false, fmt.Errorf("%s: %w", o, err)
	}
	began := time.Since(r.result.Started)
	ownBefore, _ := cputime.Used()
	lag := watchLag(ctx, s.cluster)
	t := start("")
	h := t.stopAfter(ctx, length)
	ownAfter, _ := cputime.Used()
	behind := lag()
	// Even after Ctrl-C, finish the verdict on a round that the user has waited for.
	late, cancel := context.WithTimeout(context.WithoutCancel(ctx), readBackWithin+opWithin)
	defer cancel()
	after, err := s.cluster.Usage(late)
	if err != nil {
		return round, false, fmt.Errorf("%s: %w", o, err)
	}
	if ctx.Err() != nil && h.took < min(length/2, 2*time.Second) {
		return round, false, nil // too short to be of use
	}
	round = h.round()
	round.BeganS, round.Cost = began.Seconds(), costOf(before, after, ownAfter-ownBefore, h.done)
	round.Cost.LagEntries = behind
	round.Verdict = t.witness.verdict(late, s.client)
	if leader != "" {
		round.From = t.bySite.latencies(r.Work.Layout.topology().Clients)
		for i := range round.From {
			from := &round.From[i]
			from.LeastWriteUS, from.LeastReadUS = leastFrom(r.Work, r.result.Host, r.result.engine(s.engine), leader, from.Site)
		}
	}
	round.Problem = s.cluster.Trouble()
	if round.Problem != "" {
		err = errors.New("the rest of this turn was skipped")
	} else if leader != "" && s.sites.leaderSite(late) != leader {
		round.Problem = "the leader did not stay in " + leader
	}
	if round.Problem != "" {
		r.problem("engine %s: a round is not counted, because %s", s.engine, round.Problem)
	}
	r.advance(r.Work.loadTakes())
	return round, true, err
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

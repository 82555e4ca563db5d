package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/lab/topology"
	"github.com/diarchy/diarchy/internal/trace"
	"github.com/diarchy/diarchy/internal/trace/diagram"
)

// Explanation shows how an engine works. It comes from the engine's trace (engine.Config.Trace), on
// clusters of its own, so tracing slows no round that is measured.
type Explanation struct {
	Engine string `json:"engine"`
	// Missing says why all or some of the rest is absent.
	Missing string `json:"missing,omitempty"`
	// Write and Read are typical operations of a single client. The read is linearizable.
	Write     *Scene            `json:"write,omitempty"`
	Read      *Scene            `json:"read,omitempty"`
	Loads     []TracedLoad      `json:"loads,omitempty"`
	Failovers []TracedFailovers `json:"failovers,omitempty"`
}

// TracedLoad is what the replicas sent and synced for a number of operations under one Load.
type TracedLoad struct {
	Clients    int     `json:"clients"`
	Rate       float64 `json:"rate,omitempty"`
	Operations int64   `json:"operations"`
	Traffic
}

// At names the load.
func (l TracedLoad) At() string { return Offered{l.Clients, l.Rate}.String() }

// TracedFailovers are the failovers after one Fault, the shortest first.
type TracedFailovers struct {
	Fault  string     `json:"fault"`
	Rounds []Failover `json:"rounds"`
}

type (
	// Scene is the content of a sequence diagram.
	Scene = diagram.Scene
	// Failover divides the replacement of a leader into detection, election and first commit.
	Failover = trace.Failover
	// Traffic counts messages, bytes and syncs.
	Traffic = trace.Traffic
)

const (
	// tracedEvents is enough for several seconds at faultRate.
	tracedEvents = 1 << 17
	// tracedOperations run one by one, each after a pause in which the previous one can settle.
	tracedOperations, tracedPause = 15, 30 * time.Millisecond
	tracedLoadMax                 = time.Second
	tracedFailoversMax            = 3
)

// tracedBatches returns the plan for a contestant's Explanation. It has the faults that make the others replace the leader at once.
func (c *Config) tracedBatches(x Contestant) (out []batch) {
	if !c.Explain || !x.traces {
		return nil
	}
	leaderFaults := func(faults []string) []trial {
		return slices.DeleteFunc(c.Work.trials(faults), func(t trial) bool { return !t.elects || t.late || !c.Work.hitsLeader(t) })
	}
	own := leaderFaults(c.Faults)
	out = append(out, batch{work: c.Work.withInjection(own), loads: true, trials: own})
	if again := leaderFaults(c.againWithEqualTimeouts(x)); len(again) > 0 {
		equal := c.Work.withInjection(again)
		equal.equalTimeouts = true
		out = append(out, batch{work: equal, trials: again})
	}
	return out
}

// explainTakes predicts how long a contestant's Explanation takes.
func (c *Config) explainTakes(x Contestant) (d time.Duration) {
	w := c.Work
	for _, b := range c.tracedBatches(x) {
		d += w.startTakes() + time.Duration(len(b.trials)*min(w.Repeats, tracedFailoversMax))*(calmBefore+2*healTakes+3*w.leeway())
		if b.loads {
			d += 2*tracedOperations*(tracedPause+2*w.leeway()) + time.Duration(len(c.Loads))*min(w.roundLength(), tracedLoadMax)
		}
	}
	return d
}

// explain adds an Explanation for each contestant. A failure here is no reason to doubt the measured figures.
func (r *run) explain(ctx context.Context) {
	for _, x := range r.Contestants {
		if !r.Explain || ctx.Err() != nil {
			return
		}
		began, e := r.done, Explanation{Engine: x.Name}
		var err error
		if !x.traces {
			err = trace.ErrNoTrace
		}
		for _, b := range r.tracedBatches(x) {
			if err == nil {
				b.work.recorder = trace.NewRecorder(tracedEvents)
				err = r.withCluster(ctx, x, 0, b.work, func(s *stage) error { return r.traceBatch(ctx, s, b, &e) })
			}
		}
		switch {
		case errors.Is(err, trace.ErrNoTrace):
			e.Missing = trace.ErrNoTrace.Error()
		case ctx.Err() != nil:
			e.Missing = "the comparison was interrupted"
		case err != nil:
			e.Missing = "the recording failed: " + err.Error()
		}
		r.result.Explanations = append(r.result.Explanations, e)
		r.done = began + r.explainTakes(x)
	}
}

func (r *run) traceBatch(ctx context.Context, s *stage, b batch, e *Explanation) error {
	r.doing("%s: recording how it works", s.engine)
	t := tracedStage{s, b.work.recorder}
	if b.loads {
		if err := t.operations(ctx, e); err != nil {
			return err
		}
		for _, l := range r.result.Loads {
			if l.Engine != s.engine {
				continue
			}
			load, err := t.load(ctx, Offered{l.Clients, l.Rate})
			if err != nil {
				return fmt.Errorf("%s: %w", l.At(), err)
			}
			e.Loads = append(e.Loads, load)
		}
	}
	for _, trial := range b.trials {
		all := TracedFailovers{Fault: trial.name()}
		if b.work.equalTimeouts {
			all.Fault += EqualTimeouts
		}
		for range min(r.Work.Repeats, tracedFailoversMax) {
			f, verdict, err := t.failover(ctx, trial)
			if verdict.Broken() {
				r.problem("engine %s %s while %s was traced", s.engine, verdict.broke(), all.Fault)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", all.Fault, err)
			}
			all.Rounds = append(all.Rounds, f)
		}
		slices.SortFunc(all.Rounds, func(a, b Failover) int { return cmp.Compare(a.TotalUS(), b.TotalUS()) })
		e.Failovers = append(e.Failovers, all)
	}
	return nil
}

// tracedStage is a stage whose nodes report to a Recorder.
type tracedStage struct {
	*stage
	recorder *trace.Recorder
}

// since waits for the events that are on their way, and returns those from the given time on.
func (t tracedStage) since(ctx context.Context, from time.Time) (*trace.Recording, error) {
	if !notify.Sleep(ctx, trace.ArriveWithin+t.keys.work.leeway()) {
		return nil, ctx.Err()
	}
	return t.recorder.Since(groupName, from)
}

func (t tracedStage) operations(ctx context.Context, e *Explanation) (err error) {
	from := t.client
	if home := t.home(); home != "" {
		from, err = t.sites.clientsIn([]topology.Clients{{Site: home, Share: 1}})
		if err != nil {
			return err
		}
		defer from.Close()
	}
	value := t.keys.client(0).value
	if e.Write, err = t.median(ctx, from, func(n int64) Op { return t.keys.write(n, value) }); err != nil {
		return err
	}
	switch {
	case len(t.keys.queries) > 0:
		e.Read, err = t.median(ctx, from, func(int64) Op { return Op{Kind: Query, Value: t.keys.queries[0]} })
	case len(t.keys.commands) == 0:
		e.Read, err = t.median(ctx, from, func(int64) Op { return Op{Kind: Get, Key: t.keys.name(0)} })
	}
	return err
}

// median runs operations one by one, and returns a scene: of those with the least other traffic, the one with the median latency.
func (t tracedStage) median(ctx context.Context, from Client, next func(n int64) Op) (*Scene, error) {
	type sample struct {
		began time.Time
		took  time.Duration
	}
	var all []sample
	var op Op
	for n := range int64(tracedOperations) {
		notify.Sleep(ctx, tracedPause+t.keys.work.leeway()+time.Duration(n)*time.Millisecond) // not in step with any heartbeat
		op = next(n)
		limit, cancel := context.WithTimeout(ctx, opWithin)
		began := time.Now()
		_, err := from.Do(limit, op)
		all = append(all, sample{began, time.Since(began)})
		cancel()
		if !isAnswer(err) {
			return nil, err
		}
	}
	if _, err := t.since(ctx, all[0].began); err != nil {
		return nil, err
	}
	slices.SortFunc(all, func(a, b sample) int { return cmp.Compare(a.took, b.took) })
	var scenes []Scene
	least := math.MaxInt
	for _, s := range all {
		r, err := t.recorder.Since(groupName, s.began)
		if err != nil {
			return nil, err
		}
		scene := r.Operation(op.writes(), s.took)
		scenes, least = append(scenes, scene), min(least, trace.Chatter(scene))
	}
	scenes = slices.DeleteFunc(scenes, func(s Scene) bool { return trace.Chatter(s) > least })
	return &scenes[len(scenes)/2], nil
}

func (t tracedStage) load(ctx context.Context, o Offered) (out TracedLoad, err error) {
	out.Clients, out.Rate = o.Clients, o.Rate
	out.Traffic, err = t.recorder.Count(groupName, func() {
		// Unlike totals.done, this also counts the operations that are in flight at the end, whose messages are counted too.
		to := &countingClient{Client: t.client}
		startTraffic(to, t.keys, o, t.keys.work.Arrivals, "traced").stopAfter(ctx, min(t.keys.work.roundLength(), tracedLoadMax))
		out.Operations = to.answers.Load()
		notify.Sleep(ctx, trace.ArriveWithin)
	})
	if out.Operations == 0 {
		return out, errors.New("no operation was answered")
	}
	return out, cmp.Or(ctx.Err(), err)
}

// countingClient counts the operations that were answered.
type countingClient struct {
	Client
	answers atomic.Int64
}

// Do implements Client.
func (c *countingClient) Do(ctx context.Context, op Op) (Answer, error) {
	a, err := c.Client.Do(ctx, op)
	if isAnswer(err) {
		c.answers.Add(1)
	}
	return a, err
}

func (t tracedStage) failover(ctx context.Context, trial trial) (Failover, Verdict, error) {
	trial.brief = true
	round, err := t.try(ctx, trial)
	if err = cmp.Or(ctx.Err(), err); err != nil {
		return Failover{}, Verdict{}, err
	}
	r, err := t.since(ctx, round.faultAt)
	if err != nil {
		return Failover{}, round.Verdict, err
	}
	f, err := r.Failover(strings.TrimPrefix(trial.made, "leader "))
	f.ClientsUS = max(round.FirstWriteS, 0) * 1e6
	return f, round.Verdict, err
}

package compare

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/lab/figure"
)

// The load under which the places of the leader are measured. It is light, so that it shows distances and no queues.
// The clients' sites share it equally, and its operations start at random times.
const placementRate, placementReadPercent = 300, 50

// placements measures the latency from the clients' sites, once for each place of the leader.
func (r *run) placements(ctx context.Context, s *stage) error {
	if r.Work.Layout == nil {
		return nil
	}
	var clients []Client
	for _, site := range r.Work.Layout.clientSites() {
		c, err := s.sites.clientIn(site)
		if err != nil {
			return err
		}
		defer c.Close()
		clients = append(clients, c)
	}
	w := r.Work
	w.Mix, w.ReadPercent, w.Arrivals = "", placementReadPercent, Random
	keys := newKeyspace(w, r.Commands, r.Queries...)
	for _, leader := range w.Layout.places() {
		if err := r.placement(ctx, s, leader, clients, keys); err != nil || ctx.Err() != nil {
			return err
		}
	}
	return nil
}

// placement runs one round with the leader in a site, and checks the history of all clients together.
func (r *run) placement(ctx context.Context, s *stage, leader string, clients []Client, keys *keyspace) error {
	at := Placement{Leader: leader}.At()
	r.doing("%s: %s", s.engine, at)
	if err := s.sites.leadFrom(ctx, leader); err != nil {
		return err
	}
	seed := fmt.Sprintf("%d.%s", s.turn, at)
	trafficFrom(ctx, clients, keys, "w"+seed, r.Work.placementWarmUp())
	round := PlacementRound{BeganS: time.Since(r.result.Started).Seconds(), Errors: map[string]int64{}}
	all, seen := trafficFrom(ctx, clients, keys, seed, r.Work.roundLength())
	if ctx.Err() != nil {
		return nil
	}
	e := r.result.Engines[position(r.result, s.engine)]
	for i, site := range r.Work.Layout.clientSites() {
		h := all[i]
		from := SiteLatency{Site: site, Writes: figuresOf(h.writes), Reads: figuresOf(h.reads)}
		from.LeastWriteUS, from.LeastReadUS = leastFrom(r.Work, r.result.Host, e, leader, site)
		round.From, round.Done = append(round.From, from), round.Done+h.done
		addCounts(round.Errors, h.errors)
	}
	late, cancel := context.WithTimeout(context.WithoutCancel(ctx), readBackWithin+opWithin)
	defer cancel()
	round.Verdict = seen.verdict(late, s.client)
	trouble := s.cluster.Trouble()
	if round.Problem = trouble; trouble == "" {
		if now, _ := s.sites.leaderSite(late); now != leader {
			round.Problem = "the leader did not stay in " + leader
		}
	}
	if failed := total(round.Errors); failed > 0 {
		r.problem("engine %s, %s: %s failed, which the latencies leave out", s.engine, at, english.Plural(int(failed), "operation", ""))
	}
	p := r.placementOf(s.engine, leader)
	p.Rounds = append(p.Rounds, round)
	r.found("%s: %s: %s", s.engine, at, round.brief())
	r.advance(r.Work.placementTakes())
	if round.Problem != "" {
		r.problem("engine %s: a round is not counted, because %s", s.engine, round.Problem)
	}
	if trouble != "" {
		return errors.New("the rest of this turn was skipped")
	}
	return nil
}

// placementWarmUp leaves the clients the time to connect, and to find the leader.
func (w Work) placementWarmUp() time.Duration { return w.warmUp() + 2*w.leeway() }

// trafficFrom sends the load of a placement for a while. It returns the totals of each client, and their common witness.
func trafficFrom(ctx context.Context, clients []Client, keys *keyspace, seed string, length time.Duration) ([]totals, *witness) {
	offered := Offered{Rate: placementRate / float64(len(clients))}
	seen := newWitness(0, keys)
	out := make([]totals, len(clients))
	var all sync.WaitGroup
	for i, c := range clients {
		all.Go(func() {
			t := newTraffic(c, keys, offered, fmt.Sprint(seed, i))
			t.start(seen)
			notify.Sleep(ctx, length)
			out[i] = t.stop()
		})
	}
	all.Wait()
	return out, seen
}

// placementOf returns the results of an engine with its leader in a site. If there are none yet, it adds empty ones.
func (r *run) placementOf(engine, leader string) *Placement {
	for i := range r.result.Placements {
		if p := &r.result.Placements[i]; p.Engine == engine && p.Leader == leader {
			return p
		}
	}
	r.result.Placements = append(r.result.Placements, Placement{Engine: engine, Leader: leader})
	return &r.result.Placements[len(r.result.Placements)-1]
}

func (r *PlacementRound) brief() string {
	var parts []string
	for _, from := range r.From {
		took := "no answer"
		if from.Writes != nil {
			took = figure.Micros(from.Writes.P50us)
		}
		parts = append(parts, took+" from "+from.Site)
	}
	return "p50 of writes " + strings.Join(parts, ", ") + r.Verdict.warning()
}

// goHome brings the leader to where the stage's client is, if the cluster has a layout.
func (s *stage) goHome(ctx context.Context) error {
	if s.sites == nil {
		return nil
	}
	return s.sites.leadFrom(ctx, s.keys.work.Layout.home())
}

package compare

import (
	"context"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/diarchy/diarchy/internal/lab/figure"
)

// lightRate is the load of a layout that is given none. It shows distances and no queues.
const lightRate = 300

// placementLoad returns the load under which the places of the leader are compared, and its arrivals.
func (c *Config) placementLoad() (o Offered, arrivals string) {
	if len(c.Loads) > 0 {
		return c.Loads[0], c.Work.Arrivals
	}
	return Offered{Rate: lightRate}, Random
}

// otherLoads returns the loads that the placements do not measure.
func (c *Config) otherLoads() []Offered {
	if c.Work.Layout != nil && len(c.Loads) > 0 {
		return c.Loads[1:]
	}
	return c.Loads
}

// placements runs one round for each place of the leader.
func (r *run) placements(ctx context.Context, s *stage) error {
	if r.Work.Layout == nil {
		return nil
	}
	for _, leader := range r.Work.Layout.places() {
		err := r.placement(ctx, s, leader)
		if err != nil || ctx.Err() != nil {
			return err
		}
	}
	return nil
}

func (r *run) placement(ctx context.Context, s *stage, leader string) error {
	o, arrivals := r.placementLoad()
	at := Placement{Leader: leader}.At()
	r.doing("%s: %s", s.engine, at)
	round, ok, err := r.round(ctx, s, o, arrivals, leader)
	if !ok {
		return err
	}
	if failed := total(round.Errors); failed > 0 {
		r.problem("engine %s, %s: %s failed, which the latencies leave out", s.engine, at, english.Plural(int(failed), "operation", ""))
	}
	p := r.placementOf(s.engine, leader, o)
	p.Rounds = append(p.Rounds, round)
	if len(r.Loads) > 0 && leader == r.Work.home() {
		load := r.loadOf(s.engine, o)
		load.Rounds = append(load.Rounds, round)
	}
	r.found("%s: %s: %s", s.engine, at, round.briefBySite())
	return err
}

// placementOf returns the results of an engine with its leader in a site. If there are none yet, it adds empty ones.
func (r *run) placementOf(engine, leader string, o Offered) *Placement {
	for i := range r.result.Placements {
		if p := &r.result.Placements[i]; p.Engine == engine && p.Leader == leader {
			return p
		}
	}
	r.result.Placements = append(r.result.Placements, Placement{Engine: engine, Leader: leader, Clients: o.Clients, Rate: o.Rate})
	return &r.result.Placements[len(r.result.Placements)-1]
}

func (r *Round) briefBySite() string {
	var parts []string
	for _, from := range r.From {
		parts = append(parts, showP50(from.Writes)+"/"+showP50(from.Reads)+" from "+from.Site)
	}
	return "p50 of writes/reads " + strings.Join(parts, ", ") + r.Verdict.warning()
}

func showP50(l *Latency) string {
	if l == nil {
		return "-"
	}
	return figure.Micros(l.P50us)
}

// home returns Work.home, or "" without a layout.
func (s *stage) home() string {
	if s.sites == nil {
		return ""
	}
	return s.keys.work.home()
}

// leadFrom moves the leader to a site, unless that is "".
func (s *stage) leadFrom(ctx context.Context, site string) error {
	if site == "" {
		return nil
	}
	return s.sites.leadFrom(ctx, site)
}

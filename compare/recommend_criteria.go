package compare

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/internal/lab/figure"
)

// criterion is one figure by which engines are chosen.
type criterion struct {
	// name is for a table.
	name string
	// what begins a clause that the figures end: "the median write takes".
	what string
	show func(float64) string
	// entries have the engines that were measured.
	entries        []entry
	higherIsBetter bool
	// floor is the value below which all are equally good.
	floor float64
	// failed has the engines that are behind all others, whatever their figures, each with the words to show instead.
	failed map[string]string
	// aside follows the figures in brackets.
	aside string
	// equal has the entries with equal timeouts, which are shown but do not count.
	equal []entry
}

// failedBy is the disadvantage of an engine that failed a criterion. It is beyond any ratio of figures.
const failedBy = 1e9

// roundsOf returns an engine's figures as costs, so that lower is better. It returns nil if there are none.
func (c criterion) roundsOf(engine string) (costs []float64) {
	for _, e := range c.entries {
		for _, x := range e.rounds {
			if c.higherIsBetter {
				x = 1 / x
			}
			if e.engine == engine {
				costs = append(costs, max(x, c.floor))
			}
		}
	}
	return costs
}

// clearlyBehind returns how many times worse an engine is than another, if that is beyond the noise, and otherwise 1.
func (c criterion) clearlyBehind(engine, other string) float64 {
	a, b := c.roundsOf(engine), c.roundsOf(other)
	switch {
	case len(a) < 2 || len(b) < 2 || c.failed[other] != "":
		return 1
	case c.failed[engine] != "":
		return failedBy
	}
	if r := RatioOf(a, b); r.Outcome() == Different {
		return max(r.Times, 1)
	}
	return 1
}

// disadvantage is the greatest clearlyBehind.
func (c criterion) disadvantage(engine string) float64 {
	worst := 1.0
	for _, e := range c.entries {
		worst = max(worst, c.clearlyBehind(engine, e.engine))
	}
	return worst
}

// behindBest is like disadvantage, but takes no notice of noise. An engine without figures is behind all.
func (c criterion) behindBest(engine string) float64 {
	own := c.roundsOf(engine)
	if own == nil {
		return failedBy
	}
	best := math.Inf(1)
	for _, e := range c.entries {
		best = min(best, Typical(c.roundsOf(e.engine)))
	}
	return Typical(own) / best
}

func (c criterion) value(e entry) string {
	return cmp.Or(c.failed[e.engine], c.show(Typical(e.rounds)))
}

// figures lists the engines' figures, the best first.
func (c criterion) figures() string {
	var parts []string
	for _, e := range slices.SortedStableFunc(slices.Values(c.entries), func(a, b entry) int {
		return cmp.Compare(c.behindBest(a.engine), c.behindBest(b.engine))
	}) {
		parts = append(parts, c.value(e)+" with "+e.engine)
	}
	text := c.what + " " + figure.List(parts)
	if c.aside != "" {
		text += " (" + c.aside + ")"
	}
	return text
}

// criteria returns what was measured of the named engines.
func (j judge) criteria(names []string) (out []criterion) {
	var all []criterion
	if j.Work.Layout != nil {
		what := "with the leader in its best place, " + j.Work.meanName() + " takes"
		all = append(all, criterion{name: capital(j.Work.meanName()) + ", with the leader in its best place", what: what, show: figure.Micros, entries: j.atBestPlaces()})
	}
	all = append(all, j.loadCriteria()...)
	for i := range faultKinds {
		switch k := &faultKinds[i]; {
		case k.degrades:
			all = append(all, j.latencyCriterion(k))
		case k.name != overload: // each engine gets a spike of its own size
			all = append(all, j.faultCriterion(k))
		}
	}
	for _, c := range all {
		unwanted := func(e entry) bool { return !slices.Contains(names, e.engine) || Typical(e.rounds) <= 0 }
		c.entries, c.equal = slices.DeleteFunc(c.entries, unwanted), slices.DeleteFunc(c.equal, unwanted)
		if len(c.entries) > 0 {
			out = append(out, c)
		}
	}
	return out
}

// loadCriteria has the throughput of the smallest closed loop, which shows latency, and of the greatest. It also has
// the p99 at the greatest rate that all engines kept up with, and at the first that one did not in any round.
func (j judge) loadCriteria() (out []criterion) {
	at := func(p place) string { return Load{Clients: p.clients, Rate: p.rate}.At() }
	if closed := j.places(false); len(closed) > 0 {
		for _, p := range slices.Compact([]place{closed[0], closed[len(closed)-1]}) {
			name, what := "Operations a second at "+at(p), "at "+at(p)+", operations a second are"
			out = append(out, criterion{name: name, what: what, show: figure.Short, entries: j.entries(p, Round.perSecond), higherIsBetter: true})
		}
	}
	var greatestKept []criterion
	for _, p := range j.places(true) {
		c := criterion{name: "p99 latency at " + at(p), what: "at " + at(p) + ", p99 is", show: figure.Micros, entries: j.entries(p, Round.p99), failed: map[string]string{}}
		for _, l := range j.Loads {
			if reached := l.Believed(l.Reached); l.Rate == p.rate && !j.wrong[l.Engine] && len(reached) > 0 && slices.Max(reached) < keptMin {
				c.failed[l.Engine] = "a growing queue"
			}
		}
		if len(c.failed) > 0 {
			return slices.Concat(out, greatestKept, []criterion{c})
		}
		greatestKept = []criterion{c}
	}
	return append(out, greatestKept...)
}

// latencyCriterion has the latencies at the end of a fault.
func (j judge) latencyCriterion(k *faultKind) criterion {
	c := criterion{what: k.clause + ", " + j.Work.meanName() + " took", show: figure.Micros}
	c.name = capital(c.what)
	for _, f := range j.Faults {
		if _, during := f.latencies(j.Work.ReadPercent); f.Name == k.name {
			c.entries = append(c.entries, entry{f.Engine, during})
		}
	}
	return c
}

// faultCriterion has the times without writes under the engines' own timeouts, which their group blocks would have.
// An engine fails it if, in most rounds, it needed the fault to end.
func (j judge) faultCriterion(k *faultKind) criterion {
	c := criterion{what: j.Work.harm(k), show: figure.Seconds, floor: j.Work.OutageMinS(), failed: map[string]string{}}
	c.name, c.entries = capital(c.what), j.outageEntries(k.name)
	for _, e := range j.Engines {
		rounds, outlasted := 0, 0
		for _, f := range j.faultsLike(e.Name, k.name) {
			rounds, outlasted = rounds+len(f.Rounds), outlasted+f.Outlasted()
		}
		if rounds > 0 && c.roundsOf(e.Name) == nil {
			c.failed[e.Name] = "the rest of a round"
			c.entries = append(c.entries, entry{e.Name, slices.Repeat([]float64{wholeWithin.Seconds()}, rounds)})
		} else if 2*outlasted > rounds {
			c.failed[e.Name] = "as long as the fault lasted"
		}
	}
	if equal, _ := j.outageTimes(k.name + EqualTimeouts); equal != "" {
		c.equal = j.outageEntries(k.name + EqualTimeouts)
		c.aside = strings.TrimPrefix(EqualTimeouts, ", ") + ": " + equal
	}
	return c
}

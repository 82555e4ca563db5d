package compare

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/internal/lab/figure"
)

// At names the place, for example "leader in east".
func (p Placement) At() string { return "leader in " + p.Leader }

// Reach is the latency from one site, on one engine, with the leader in one place.
type Reach struct {
	Engine, Leader, Site string
	// Write and Read have no P50us if no such operation was answered.
	Write, Read Excess
}

// Title names the places: "leader in east, clients in west".
func (x Reach) Title() string { return "leader in " + x.Leader + ", clients in " + x.Site }

// Reaches sums up the rounds of all placements. The result is in the layout's order: by the place of the leader, then by
// the clients' site, then by engine.
func Reaches(r *Result) (out []Reach) {
	if r.Work.Layout == nil {
		return nil
	}
	for _, leader := range r.Work.Layout.places() {
		for _, site := range r.Work.Layout.clientSites() {
			for _, e := range r.Engines {
				if x, ok := r.placement(e.Name, leader).reach(site); ok {
					out = append(out, x)
				}
			}
		}
	}
	return out
}

// placement returns an empty Placement if there is none.
func (r *Result) placement(engine, leader string) Placement {
	if i := slices.IndexFunc(r.Placements, func(p Placement) bool { return p.Engine == engine && p.Leader == leader }); i >= 0 {
		return r.Placements[i]
	}
	return Placement{}
}

func (p Placement) reach(site string) (Reach, bool) {
	var writes, reads []*Latency
	var last SiteLatency
	for _, round := range p.Rounds {
		for _, from := range round.From {
			if from.Site == site && round.Problem == "" {
				writes, reads, last = append(writes, from.Writes), append(reads, from.Reads), from
			}
		}
	}
	excess := func(kind string, leastUS float64, rounds []*Latency) Excess {
		var p50, p99 []float64
		for _, l := range rounds {
			if l != nil {
				p50, p99 = append(p50, l.P50us), append(p99, l.P99us)
			}
		}
		return Excess{p.Engine, p.At(), kind, leastUS, Typical(p50), Typical(p99)}
	}
	x := Reach{p.Engine, p.Leader, site, excess("write", last.LeastWriteUS, writes), excess("read", last.LeastReadUS, reads)}
	return x, len(writes) > 0
}

// meanUS returns one figure for each round that counts: the median latency, on average over the clients' sites. Reads
// count with the given percentage, and writes with the rest.
func (p Placement) meanUS(readPercent float64) (rounds []float64) {
	for _, round := range p.Rounds {
		sum, complete := 0.0, round.Problem == "" && len(round.From) > 0
		for _, from := range round.From {
			if complete = complete && from.Writes != nil && (from.Reads != nil || readPercent == 0); !complete {
				break
			}
			sum += from.Writes.P50us * (1 - readPercent/100)
			if readPercent > 0 {
				sum += from.Reads.P50us * readPercent / 100
			}
		}
		if complete {
			rounds = append(rounds, sum/float64(len(round.From)))
		}
	}
	return rounds
}

// meanName says what Placement.meanUS is for this work.
func (w Work) meanName() string {
	switch clients := w.Layout.clientSites(); {
	case len(clients) == 1 && w.ReadPercent == 0:
		return "the median write from " + clients[0]
	case len(clients) == 1:
		return fmt.Sprintf("the median operation from %s (%s reads)", clients[0], figure.Percent(w.ReadPercent/100))
	case w.ReadPercent == 0:
		return "the median write, averaged over the clients' sites,"
	}
	return fmt.Sprintf("the median operation (%s reads), averaged over the clients' sites,", figure.Percent(w.ReadPercent/100))
}

// placesOf returns an entry for each place of an engine's leader, the best first. An entry's name is the site's.
func (j judge) placesOf(engine string) (out []entry) {
	for _, p := range j.Placements {
		if rounds := p.meanUS(j.Work.ReadPercent); p.Engine == engine && len(rounds) > 0 {
			out = append(out, entry{p.Leader, rounds})
		}
	}
	slices.SortStableFunc(out, lowestFirst)
	return out
}

func lowestFirst(a, b entry) int { return cmp.Compare(Typical(a.rounds), Typical(b.rounds)) }

// atBestPlaces returns the figures of each engine that kept its promises, with its leader in its best place.
// The fastest engine comes first.
func (j judge) atBestPlaces() (out []entry) {
	for _, e := range j.Engines {
		if places := j.placesOf(e.Name); len(places) > 0 && !j.wrong[e.Name] {
			out = append(out, entry{e.Name, places[0].rounds})
		}
	}
	slices.SortStableFunc(out, lowestFirst)
	return out
}

// placesClause says how fast each engine is with its leader in its best place. It is "" without a layout.
func (j judge) placesClause() string {
	var parts []string
	for _, e := range j.atBestPlaces() {
		best := j.placesOf(e.engine)[0].engine
		parts = append(parts, fmt.Sprintf("%s with %s (leader in %s)", figure.Micros(Typical(e.rounds)), e.engine, best))
	}
	if len(parts) == 0 {
		return ""
	}
	return j.Work.meanName() + " takes " + figure.List(parts)
}

func (j judge) leaderPlaces() (Finding, bool) {
	engines := j.atBestPlaces()
	if len(engines) == 0 {
		return Finding{}, false
	}
	fastest := engines[0].engine
	out := Finding{Topic: Places, Text: fmt.Sprintf("On %s, %s takes %s.", fastest, j.Work.meanName(), placesText(j.placesOf(fastest)))}
	for _, e := range engines[1:] {
		out.Text += fmt.Sprintf(" On %s the best is %s.", e.engine, placesText(j.placesOf(e.engine)[:1]))
	}
	if s, ok := rank("", engines, true); ok {
		out.Standings = []Standing{s}
	}
	return out, true
}

// placesText lists the result of placesOf: "13 ms with the leader in east and 25 ms in west".
func placesText(places []entry) string {
	var parts []string
	words := " with the leader in "
	for _, p := range places {
		parts, words = append(parts, figure.Micros(Typical(p.rounds))+words+p.engine), " in "
	}
	return figure.List(parts)
}

func capital(text string) string { return strings.ToUpper(text[:1]) + text[1:] }

// LossOf returns an engine's result for the loss of a site, with its own timeouts.
func (r *Result) LossOf(engine, site string) (Fault, bool) {
	for _, f := range r.Faults {
		if f.Engine == engine && f.Name == (trial{faultKind: faultNamed(loseSite), site: site}).name() && len(f.Rounds) > 0 {
			return f, true
		}
	}
	return Fault{}, false
}

// losses says for each site what its loss costs.
func (j judge) losses() (Finding, bool) {
	if j.Work.Layout == nil {
		return Finding{}, false
	}
	var sentences, unmeasured []string
	for _, loss := range j.Work.Layout.Losses() {
		switch times := j.lossText(loss.Site); {
		case loss.Remedy != "":
			sentences = append(sentences, loss.sentence())
		case times == "":
			unmeasured = append(unmeasured, loss.Site)
		default:
			sentences = append(sentences, fmt.Sprintf("Without %s, the next write comes %s.", loss.Site, times))
		}
	}
	if len(unmeasured) > 0 {
		sentences = append(sentences,
			fmt.Sprintf("Without %s, the group goes on by itself; the fault %s measures how soon.", figure.Either(unmeasured), loseSite))
	}
	return Finding{Topic: Losses, Text: strings.Join(sentences, " ")}, true
}

func (l Loss) sentence() string {
	return fmt.Sprintf("Without %s, writes stop until a person acts: %s.", l.Site, l.Remedy)
}

func (j judge) lossText(site string) string {
	var parts []string
	for _, e := range j.Engines {
		f, ok := j.LossOf(e.Name, site)
		if !ok || j.wrong[e.Name] {
			continue
		}
		if seconds, _ := f.Outage(); f.Outlasted() > 0 {
			parts = append(parts, "on "+e.Name+" not always before the site is back")
		} else {
			parts = append(parts, "after "+figure.Seconds(Typical(seconds))+" on "+e.Name)
		}
	}
	return figure.List(parts)
}

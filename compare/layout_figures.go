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

func (p Placement) offered() Offered { return Offered{p.Clients, p.Rate} }

// Reach is the latency from one site, on one engine, with the leader in one place.
type Reach struct {
	Engine, Leader, Site string
	// Load names the load, if it is not that of the placements.
	Load string
	// Write and Read have no P50us if no such operation was answered.
	Write, Read Excess
}

// Title names the places: "leader in east, clients in west".
func (x Reach) Title() string {
	return strings.TrimPrefix(x.Load+", leader in "+x.Leader+", clients in "+x.Site, ", ")
}

// Reaches sums up the rounds of all placements, and then those of the other loads. The result is in the layout's order:
// by the place of the leader, then by the clients' site, then by engine.
func Reaches(r *Result) (out []Reach) {
	if r.Work.Layout == nil {
		return nil
	}
	add := func(load string, of func(engine string) Placement) {
		for _, site := range r.Work.Layout.clientSites() {
			for _, e := range r.Engines {
				if x, ok := r.reach(of(e.Name), site); ok {
					x.Load = load
					out = append(out, x)
				}
			}
		}
	}
	for _, leader := range r.Work.Layout.places() {
		add("", func(engine string) Placement { return r.placement(engine, leader) })
	}
	j := judge{Result: r}
	for _, at := range append(j.places(false), j.places(true)...) {
		if o := (Offered{at.clients, at.rate}); !r.isPlaced(o) {
			add(o.String(), func(engine string) Placement { return r.atHome(engine, o) })
		}
	}
	return out
}

// isPlaced reports whether a load is that of the placements. Its Load then has the rounds of a Placement.
func (r *Result) isPlaced(o Offered) bool {
	return len(r.Placements) > 0 && r.Placements[0].offered() == o
}

// placement returns an empty Placement if there is none.
func (r *Result) placement(engine, leader string) Placement {
	if i := slices.IndexFunc(r.Placements, func(p Placement) bool { return p.Engine == engine && p.Leader == leader }); i >= 0 {
		return r.Placements[i]
	}
	return Placement{}
}

// atHome returns a Load as a Placement, which is empty if there is none.
func (r *Result) atHome(engine string, o Offered) Placement {
	for _, l := range r.Loads {
		if l.Engine == engine && l.offered() == o {
			return Placement{engine, r.Work.home(), o.Clients, o.Rate, l.Rounds}
		}
	}
	return Placement{}
}

func (r *Result) reach(p Placement, site string) (Reach, bool) {
	var rounds []SiteLatency
	for _, round := range p.Rounds {
		if round.Problem == "" {
			rounds = append(rounds, fromSite(round.From, site)...)
		}
	}
	if len(rounds) == 0 {
		return Reach{}, false
	}
	x, t := Reach{Engine: p.Engine, Leader: p.Leader, Site: site}, r.Work.Layout.topology()
	e := r.evidence(Load{Clients: p.Clients, Rate: p.Rate, Rounds: p.Rounds})
	e.Commit, e.Forwarded, e.HasReplica = t.Commit(p.Leader), t.ForwardedRead(p.Leader, site, r.Work.ReadLevel), t.HasReplica(site)
	x.Write, x.Read = excessesOf(p.Engine, p.At(), rounds, e)
	return x, true
}

// fromSite returns the element of a site, or none.
func fromSite(all []SiteLatency, site string) []SiteLatency {
	return slices.DeleteFunc(slices.Clone(all), func(s SiteLatency) bool { return s.Site != site })
}

// coveredMin is the share of the operations for which a mean needs figures. A rare kind from a small site may have none.
const coveredMin = 0.98

// meanUS returns the mean of the median latencies of one round. Each site counts with its share, reads with the given
// percentage, and writes with the rest. It returns no figure if too many medians are missing.
func meanUS(from []SiteLatency, readPercent float64) []float64 {
	sum, covered := 0.0, 0.0
	add := func(l *Latency, share float64) {
		if l != nil {
			sum, covered = sum+share*l.P50us, covered+share
		}
	}
	for _, s := range from {
		add(s.Writes, s.Share*(1-readPercent/100))
		add(s.Reads, s.Share*readPercent/100)
	}
	if covered < coveredMin {
		return nil
	}
	return []float64{sum / covered}
}

// meanUS returns the function meanUS of each round that counts.
func (p Placement) meanUS(readPercent float64) (rounds []float64) {
	for _, round := range p.Rounds {
		if round.Problem == "" {
			rounds = append(rounds, meanUS(round.From, readPercent)...)
		}
	}
	return rounds
}

// meanName names the function meanUS for this work. It is a median only if there is one kind of operation, from one site.
func (w Work) meanName() string {
	switch {
	case w.hasReads():
		return "a typical operation (" + figure.Percent(w.ReadPercent/100) + " reads)"
	case w.Layout != nil && len(w.Layout.clientSites()) > 1:
		return "a typical write"
	}
	return "the median write"
}

// profile is a mix of reads and writes for which a layout is judged.
type profile struct {
	name        string
	readPercent float64
}

var writeHeavy, readHeavy = profile{"write-heavy", 10}, profile{"read-heavy", 90}

// profiles returns the work's own mix, between those that it differs from.
func (w Work) profiles() []profile {
	all := slices.DeleteFunc([]profile{writeHeavy, readHeavy}, func(s profile) bool { return s.readPercent == w.ReadPercent })
	all = append(all, profile{"your mix", w.ReadPercent})
	slices.SortFunc(all, func(a, b profile) int { return cmp.Compare(a.readPercent, b.readPercent) })
	return all
}

func (s profile) heading() string {
	return s.name + " (" + figure.Percent(s.readPercent/100) + " reads)"
}

func (s profile) phrase() string {
	return "a " + s.name + " service (" + figure.Percent(s.readPercent/100) + " reads)"
}

// placesOf returns an entry for each place of an engine's leader, the best first. An entry's name is the site's.
func (j judge) placesOf(engine string) []entry { return j.placesFor(engine, j.Work.ReadPercent) }

// placesFor is placesOf with the measured reads and writes weighted as in another mix.
func (j judge) placesFor(engine string, readPercent float64) (out []entry) {
	for _, p := range j.Placements {
		if rounds := p.meanUS(readPercent); p.Engine == engine && len(rounds) > 0 {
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

// leaderPlaces says where each engine's leader is best. Its table has every place, also for other mixes.
func (j judge) leaderPlaces() (Finding, bool) {
	engines := j.atBestPlaces()
	if len(engines) == 0 {
		return Finding{}, false
	}
	out := Finding{Topic: Places, Head: []string{"", ""}}
	if s, ok := rank("", engines, true); ok {
		out.Standings = []Standing{s}
	}
	var verdicts, clauses []string
	on := map[string][]string{}
	for _, e := range j.Engines {
		if places := j.placesOf(e.Name); len(places) > 0 && !j.wrong[e.Name] {
			v := bestPlace(places)
			on[v] = append(on[v], e.Name)
			if len(on[v]) == 1 {
				verdicts = append(verdicts, v)
			}
		}
	}
	for _, v := range verdicts {
		clauses = append(clauses, "on "+figure.List(on[v])+", "+v)
	}
	out.Text = fmt.Sprintf("At %s with %s reads, %s.", j.Placements[0].offered(), figure.Percent(j.Work.ReadPercent/100), strings.Join(clauses, "; "))
	out.Notes = []string{"A typical operation is the mean of each site's median write and median read, weighted by their shares. " +
		"The table's other mixes weight the same measurements differently."}
	for _, s := range j.Work.profiles() {
		out.Head = append(out.Head, s.heading())
	}
	for _, leader := range j.Work.Layout.places() {
		for _, e := range j.Engines {
			if p := j.placement(e.Name, leader); len(p.Rounds) > 0 {
				out.Rows = append(out.Rows, j.placeRow(p))
			}
		}
	}
	return out, true
}

func (j judge) placeRow(p Placement) []string {
	row := []string{p.At(), p.Engine}
	for _, s := range j.Work.profiles() {
		cell := showTypical(p.meanUS(s.readPercent))
		if standing, _ := rank("", j.placesFor(p.Engine, s.readPercent), true); standing.Ahead() == p.Leader {
			cell = "best place: " + cell
		}
		row = append(row, cell)
	}
	return row
}

// showTypical formats the latency of some rounds, or a dash if there are none.
func showTypical(rounds []float64) string {
	if len(rounds) == 0 {
		return "-"
	}
	return figure.Micros(Typical(rounds))
}

// bestPlace words the ranking of the result of placesOf, which must not be empty.
func bestPlace(places []entry) string {
	switch s, ok := rank("", places, true); {
	case !ok:
		return "the leader was measured only in " + places[0].engine
	case s.Outcome == TooFew:
		return places[0].engine + " was the leader's best place in a single round"
	case s.Ahead() == "":
		return "there is no clear winner between " + figure.List(s.Level) + " as the leader's place"
	}
	return "the leader is best in " + places[0].engine
}

// otherProfiles says where an engine's leader belongs if the service mostly writes, and if it mostly reads.
func (j judge) otherProfiles(engine string) string {
	var sentences []string
	for _, s := range []profile{writeHeavy, readHeavy} {
		verdict := "the figures are missing: repeat with --reads " + fmt.Sprint(s.readPercent)
		if places := j.placesFor(engine, s.readPercent); len(places) > 0 {
			verdict = bestPlace(places)
		}
		sentences = append(sentences, "For "+s.phrase()+" on "+engine+", "+verdict+".")
	}
	return strings.Join(sentences, " ")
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
	out := Finding{Topic: Losses, Text: strings.Join(sentences, " ")}
	out.Head = []string{"", "", "next write after", "new leader", "write p50", "least write", "read p50", "least read"}
	for _, loss := range j.Work.Layout.Losses() {
		for _, e := range j.Engines {
			out.Rows = append(out.Rows, j.lossRows(e, loss.Site)...)
		}
		out.Notes = append(out.Notes, j.betterLeader(loss.Site)...)
	}
	if len(out.Notes) > 0 {
		out.Notes = append(out.Notes, "To move the leader to the better site after a loss, give 'diarchy group place-leader' several zones.")
	}
	return out, true
}

// lossRows has the pause after the loss of a site, and the latency while it is down. That depends on where the election
// has put the leader, so each such place has a row.
func (j judge) lossRows(e Engine, site string) (rows [][]string) {
	f, ok := j.LossOf(e.Name, site)
	if !ok {
		return nil
	}
	left, start := j.Work.Layout.topology().Without(site), []string{"without " + site, e.Name, f.Pause()}
	for _, leader := range left.Places() {
		var writes, reads []float64
		rounds := 0
		for _, r := range f.Rounds {
			if r.Leader == leader {
				rounds, writes, reads = rounds+1, append(writes, meanUS(r.During, 0)...), append(reads, meanUS(r.During, 100)...)
			}
		}
		if rounds == 0 {
			continue
		}
		leastWrite, leastRead := leastOf(j.Work, j.Host, e, left, leader)
		w, r := Excess{P50us: Typical(writes)}, Excess{P50us: Typical(reads)}
		rows = append(rows, append(start, fmt.Sprintf("%s (%d of %d)", leader, rounds, len(f.Rounds)),
			w.Show(w.P50us), w.Show(leastWrite), r.Show(r.P50us), r.Show(leastRead)))
		start = []string{start[0], e.Name, ""}
	}
	if rows == nil {
		return [][]string{append(start, "none", "-", "-", "-", "-")}
	}
	return rows
}

// betterLeader has a sentence if the election after the loss of a site has chosen a poor place.
func (j judge) betterLeader(site string) []string {
	left, mix := j.Work.Layout.topology().Without(site), j.Work.mixOf(j.Work.ReadPercent)
	worst, worstUS := "", 0.0
	for _, e := range j.Engines {
		f, _ := j.LossOf(e.Name, site)
		for _, r := range f.Rounds {
			if slices.Contains(left.Voters, r.Leader) && left.Mean(r.Leader, mix) > worstUS {
				worst, worstUS = r.Leader, left.Mean(r.Leader, mix)
			}
		}
	}
	if worst == "" {
		return nil
	}
	best, bestUS := left.Best(mix)
	if worstUS < differenceMin*bestUS {
		return nil
	}
	return []string{fmt.Sprintf("Without %s, the worst place that an election chose was %s, where the distances allow %s for your mix. In %s they allow %s.",
		site, worst, figure.Micros(worstUS), best, figure.Micros(bestUS))}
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
		if f.Outlasted() > 0 {
			parts = append(parts, "on "+e.Name+" not always before the site is back")
		} else {
			parts = append(parts, "after "+f.Pause()+" on "+e.Name)
		}
	}
	return figure.List(parts)
}

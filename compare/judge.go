package compare

import (
	"cmp"
	"slices"
)

// Topic is a section of the report.
type Topic string

// The topics, in the order in which Judge returns them.
const (
	// Promises: were all answers correct, and no writes lost?
	Promises Topic = "promises"
	// Places: the latency for each place of the leader, if the work has a layout.
	Places Topic = "places"
	// Voters: three voters against five, if the work has a layout. It is calculated, not measured.
	Voters Topic = "voters"
	// Losses: what the loss of each site costs, if the work has a layout.
	Losses Topic = "losses"
	// Throughput of closed loops.
	Throughput Topic = "throughput"
	// Rates: which offered rates did the engines keep up with, and with what latency?
	Rates Topic = "rates"
	// SlowAnswers: the 99th percentile of latency.
	SlowAnswers Topic = "latency"
	// Least: latency against the least possible, if the work has a round trip or a sync.
	Least Topic = "least"
	// Outages has one finding for each fault.
	Outages Topic = "fault"
	// Costs: CPU time per operation.
	Costs Topic = "cost"
	// Recoveries: how long replicas take to catch up.
	Recoveries Topic = "recovery"
)

// Finding is the conclusion of one section.
type Finding struct {
	Topic Topic
	// Name is the fault's name, for Outages. For Least without a layout, it names the load that Text is about.
	Name string
	// Text is one sentence for people, as plain text.
	Text string
	// Notes explain Text.
	Notes []string
	// Head and Rows are a table of the figures behind Text, unless Rows is empty. If Head begins with two empty
	// texts, each row begins with what was measured and an engine.
	Head []string
	Rows [][]string
	// Bad is true if an engine broke a promise.
	Bad bool
	// Standings are the rankings behind the sentence.
	Standings []Standing
}

// Standing ranks the engines by one figure under one load.
type Standing struct {
	// At names the load, for example "64 clients".
	At string
	// Level are the engines that share the first place, because the noise hides the
	// differences between them. The best engine comes first. With too few rounds to know the
	// noise, Level has those that differ too little to matter.
	Level []string
	// Next is the best engine that is not in Level, or "".
	Next string
	// Ratio compares Level's first engine with Next or, if Next is empty, with Level's last
	// engine. A ratio above 1 means that the first engine is better, also for latency.
	Ratio   Ratio
	Outcome Outcome
	// Undecided is true if the noise could hide a large difference within Level. Its engines are then not known to be equal.
	Undecided bool
}

// Ahead returns the engine that is better than all others by more than the noise, or "" if there
// is none.
func (s Standing) Ahead() string {
	if s.Outcome == Different && len(s.Level) == 1 {
		return s.Level[0]
	}
	return ""
}

// entry is an engine with its figure for each round.
type entry struct {
	engine string
	rounds []float64
}

// rank ranks the entries that have figures. It needs at least two entries.
func rank(at string, entries []entry, lowerIsBetter bool) (Standing, bool) {
	entries = slices.DeleteFunc(slices.Clone(entries), func(e entry) bool { return Typical(e.rounds) <= 0 })
	if len(entries) < 2 {
		return Standing{}, false
	}
	slices.SortStableFunc(entries, func(a, b entry) int {
		if lowerIsBetter {
			a, b = b, a
		}
		return cmp.Compare(Typical(b.rounds), Typical(a.rounds))
	})
	s := Standing{At: at, Level: []string{entries[0].engine}}
	var unsure Ratio
	for _, e := range entries[1:] {
		s.Ratio = RatioOf(entries[0].rounds, e.rounds)
		if lowerIsBetter {
			s.Ratio = s.Ratio.Inverse()
		}
		s.Outcome = s.Ratio.Outcome()
		if s.Outcome == Different || s.Outcome == TooFew && s.Ratio.Times >= differenceMin {
			s.Next = e.engine
			break
		}
		if s.Level = append(s.Level, e.engine); s.Outcome == TooNoisy {
			s.Undecided, unsure = true, s.Ratio
		}
	}
	if s.Undecided && s.Outcome == Even { // the last engine is steady, but an earlier one is not
		s.Outcome, s.Ratio.Low, s.Ratio.High = TooNoisy, min(s.Ratio.Low, unsure.Low), max(s.Ratio.High, unsure.High)
	}
	return s, true
}

// judge is a Result with the engines that broke a promise.
type judge struct {
	*Result
	wrong map[string]bool
}

// Judge draws the conclusions: one sentence for each topic that the comparison has figures
// for. Engines that broke a promise are named first and excluded from all rankings.
func Judge(r *Result) []Finding {
	j := judge{r, Wrong(r)}
	out := []Finding{j.promises()}
	for _, f := range []func() (Finding, bool){j.leaderPlaces, j.voterCounts, j.losses, j.throughput, j.rates, j.slowAnswers, j.againstLeast} {
		if found, ok := f(); ok {
			out = append(out, found)
		}
	}
	out = append(out, j.outages()...)
	for _, f := range []func() (Finding, bool){j.costs, j.recoveries} {
		if found, ok := f(); ok {
			out = append(out, found)
		}
	}
	return out
}

// Wrong returns the engines that broke a promise, according to any verdict.
func Wrong(r *Result) map[string]bool {
	out := map[string]bool{}
	for _, v := range Verdicts(r) {
		if v.Broken() {
			out[v.Engine] = true
		}
	}
	return out
}

// Where holds a verdict, its engine, and the load or fault that it is about.
type Where struct {
	Verdict
	Engine, At string
	// Done is the number of operations. Verdict.Checked of them were checked.
	Done int64
}

// Verdicts returns the verdicts of all rounds: of placements, loads, faults and power cuts.
func Verdicts(r *Result) []Where {
	var out []Where
	placed := map[float64]bool{} // by Round.BeganS
	for _, p := range r.Placements {
		for _, round := range p.Rounds {
			out = append(out, Where{round.Verdict, p.Engine, p.At(), round.Done})
			placed[round.BeganS] = true
		}
	}
	for _, l := range r.Loads {
		for _, round := range l.Rounds {
			if !r.isPlaced(l.offered()) || !placed[round.BeganS] { // Config.Auto can add rounds of its own to that load
				out = append(out, Where{round.Verdict, l.Engine, l.At(), round.Done})
			}
		}
	}
	for _, f := range r.Faults {
		for _, round := range f.Rounds {
			done := int64(0)
			for _, t := range round.Timeline {
				done += t.Done
			}
			out = append(out, Where{round.Verdict, f.Engine, f.Name, done})
		}
	}
	for _, p := range r.PowerCuts {
		for _, round := range p.Rounds {
			out = append(out, Where{round.Verdict, p.Engine, powerCut, round.Done})
		}
	}
	return out
}

// Broken reports whether an engine was proved wrong. If a verdict is neither Good nor Broken,
// something could not be checked.
func (v Verdict) Broken() bool { return v.Linearizable == "no" || v.Lost > 0 || v.Doubled > 0 }

// Believed returns the figure for each round without a problem.
func (l Load) Believed(figure func(Round) float64) []float64 {
	var out []float64
	for _, r := range l.Rounds {
		if r.Problem == "" {
			out = append(out, figure(r))
		}
	}
	return out
}

func (l Load) offered() Offered { return Offered{l.Clients, l.Rate} }

// keptMin is the share of an offered rate that an engine must reach to keep up.
const keptMin = 0.99

// Reached returns the share of the offered rate that a round of an open loop has reached.
func (l Load) Reached(r Round) float64 {
	return cmp.Or(r.Reached, r.PerSecond/l.Rate) // older results have no Round.Reached
}

// KeptRate reports whether at least 99 % of the offered rate was reached in every round.
func (l Load) KeptRate() bool {
	got := l.Believed(l.Reached)
	return len(got) > 0 && slices.Min(got) >= keptMin
}

// place is an offered load, the same for all engines.
type place struct {
	clients int
	rate    float64
}

// places returns the loads at a fixed rate if open is true, and otherwise the closed loops.
// The smallest load comes first.
func (j judge) places(open bool) []place {
	var out []place
	for _, l := range j.Loads {
		if p := (place{l.Clients, l.Rate}); (l.Rate > 0) == open && !slices.Contains(out, p) {
			out = append(out, p)
		}
	}
	slices.SortFunc(out, func(a, b place) int {
		return cmp.Or(cmp.Compare(a.rate, b.rate), cmp.Compare(a.clients, b.clients))
	})
	return out
}

// entries returns the figures at one load, for all engines that kept their promises.
func (j judge) entries(p place, figure func(Round) float64) []entry {
	var out []entry
	for _, l := range j.Loads {
		if l.Clients == p.clients && l.Rate == p.rate && !j.wrong[l.Engine] {
			out = append(out, entry{l.Engine, l.Believed(figure)})
		}
	}
	return out
}

// contest ranks the engines by a figure, separately for each load.
func (j judge) contest(open, lowerIsBetter bool, figure func(Round) float64) []Standing {
	var out []Standing
	for _, p := range j.places(open) {
		if s, ok := rank(Load{Clients: p.clients, Rate: p.rate}.At(), j.entries(p, figure), lowerIsBetter); ok {
			out = append(out, s)
		}
	}
	return out
}

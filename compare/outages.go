package compare

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/diarchy/diarchy/compare/internal/excess"
	"github.com/diarchy/diarchy/internal/lab/figure"
)

// OutageMinS returns the shortest time until the next write, in seconds, that counts as an
// outage. It is longer where every write takes long.
func (w Work) OutageMinS() float64 { return 0.1 + w.leeway().Seconds() }

// Outage returns the time from the fault to the next acknowledged write, for each round
// with such a write. It also returns the number of rounds without such a write.
func (f Fault) Outage() (seconds []float64, never int) {
	for _, r := range f.Rounds {
		if r.FirstWriteS < 0 {
			never++
		} else {
			seconds = append(seconds, max(r.FirstWriteS, 1e-6))
		}
	}
	return seconds, never
}

// Pause formats the typical time without writes. Every table, chart and sentence shows this figure.
func (f Fault) Pause() string {
	seconds, never := f.Outage()
	if never > 0 {
		return fmt.Sprintf("never (%d×)", never)
	}
	return figure.Seconds(Typical(seconds))
}

// latencies returns the function meanUS of each round, before the fault and at its end.
func (f Fault) latencies(readPercent float64) (before, during []float64) {
	for _, r := range f.Rounds {
		before, during = append(before, meanUS(r.Before, readPercent)...), append(during, meanUS(r.During, readPercent)...)
	}
	return before, during
}

// Outlasted returns the number of rounds in which writes did not go on while the fault lasted.
func (f Fault) Outlasted() (rounds int) {
	for _, r := range f.Rounds {
		if r.Outlasted || r.FirstWriteS < 0 {
			rounds++
		}
	}
	return rounds
}

// Kept returns the lowest throughput of each round, as a share of the throughput before the
// fault.
func (f Fault) Kept() []float64 {
	var out []float64
	for _, r := range f.Rounds {
		out = append(out, max(1-r.Dip, 0))
	}
	return out
}

// A stall is at least stallTicks in a row with less than stallShare of the usual answers. With fewer than stallAnswers in
// a usual Tick, that could be chance.
const stallTicks, stallShare, stallAnswers = 2, 0.25, 20

// Stalls returns the times at which answers nearly stopped, apart from the round's Gaps. Some may precede the fault.
func (r FaultRound) Stalls() (out []Pause) {
	var before []int64
	for _, t := range r.Timeline {
		if t.AtS+tickS <= 0 {
			before = append(before, t.Done)
		}
	}
	slices.Sort(before)
	if len(before) == 0 || before[len(before)/2] < stallAnswers || r.FirstWriteS < 0 {
		return nil
	}
	least := stallShare * float64(before[len(before)/2])
	for from := 0; from < len(r.Timeline); from++ {
		to := from
		for to < len(r.Timeline) && float64(r.Timeline[to].Done) < least {
			to++
		}
		if to-from >= stallTicks && from > 0 { // at the beginning, the clients connect
			stall := Pause{r.Timeline[from].AtS, r.Timeline[to-1].AtS + tickS}
			touches := func(gap Pause) bool { return stall.FromS <= gap.ToS+tickS && gap.FromS <= stall.ToS }
			if !slices.ContainsFunc(r.Gaps(), touches) {
				out = append(out, stall)
			}
		}
		from = to
	}
	return out
}

// laterStalls describes the longest stall after the fault. It returns "" if there was none.
func (f Fault) laterStalls() string {
	var longest Pause
	rounds := 0
	for _, r := range f.Rounds {
		later := slices.DeleteFunc(r.Stalls(), func(p Pause) bool { return p.FromS < 0 })
		rounds += min(len(later), 1)
		for _, p := range later {
			if p.ToS-p.FromS > longest.ToS-longest.FromS {
				longest = p
			}
		}
	}
	if rounds == 0 {
		return ""
	}
	return fmt.Sprintf(" In %d of %s, %s also stalled: for %s, from %s after the fault.",
		rounds, english.Plural(len(f.Rounds), "round", ""), f.Engine, figure.Seconds(longest.ToS-longest.FromS), figure.Seconds(longest.FromS))
}

func (j judge) outages() []Finding {
	var out []Finding
	for _, f := range j.Faults {
		if !slices.ContainsFunc(out, func(o Finding) bool { return o.Name == f.Name }) {
			out = append(out, j.outage(f.Name))
		}
	}
	return out
}

func (j judge) outage(name string) Finding {
	if name == overload {
		return j.spikes()
	}
	out := Finding{Topic: Outages, Name: name}
	if trialNamed(name).site == "" { // the loss of a site has these figures under Losses
		out.Head, out.Rows = j.latencyTable(name)
	}
	var entries []entry
	var kept, dead, outlasted []string
	longest, stalls := 0.0, ""
	for _, f := range j.Faults {
		if f.Name != name || j.wrong[f.Engine] || len(f.Rounds) == 0 {
			continue
		}
		seconds, never := f.Outage()
		if never > 0 {
			dead = append(dead, fmt.Sprintf("%s acknowledged no write after the fault in %d of %s", f.Engine, never, english.Plural(len(f.Rounds), "round", "")))
			continue
		}
		if n := f.Outlasted(); n > 0 {
			outlasted = append(outlasted, fmt.Sprintf("on %s in %d of %s", f.Engine, n, english.Plural(len(f.Rounds), "round", "")))
		}
		entries = append(entries, entry{f.Engine, seconds})
		kept = append(kept, fmt.Sprintf("%s %s", f.Engine, figure.Percent(slices.Min(f.Kept()))))
		stalls += f.laterStalls()
		longest = max(longest, slices.Max(seconds))
	}
	if s, ok := rank(name, entries, true); ok {
		out.Standings = []Standing{s}
	}
	switch {
	case len(entries) == 0 && len(dead) == 0:
		out.Text = "No engine without errors was tested here."
	case len(entries) == 0:
	case longest < j.Work.OutageMinS():
		out.Text = fmt.Sprintf("The next write is always acknowledged within %s.", figure.Seconds(longest))
		if stalls == "" {
			out.Text += " Lowest throughput in any round, compared with before the fault: " + figure.List(kept) + "."
		}
	case trialNamed(name).slows:
		out.Text = inOrder("has only slow writes ", "for ", entries, out.Standings)
	case trialNamed(name).summed:
		out.Text = inOrder("is without writes ", "for ", entries, out.Standings)
	default:
		out.Text = inOrder("acknowledges writes again ", "after ", entries, out.Standings)
	}
	if trialNamed(name).degrades {
		out.Text = strings.TrimSpace(j.degradation(name) + " " + out.Text)
	}
	out.Text += stalls
	if len(outlasted) > 0 {
		out.Text += " Writes went on only when the fault was ended " + figure.List(outlasted) + "."
	}
	if len(dead) > 0 {
		out.Text = strings.TrimSpace(figure.List(dead) + ". " + out.Text)
	}
	return out
}

// degradation compares each engine's latency at the end of a fault with that before it.
func (j judge) degradation(name string) string {
	var parts []string
	for _, f := range j.Faults {
		before, during := f.latencies(j.Work.ReadPercent)
		if f.Name != name || j.wrong[f.Engine] || len(before) == 0 || len(during) == 0 {
			continue
		}
		r, change := RatioOf(during, before), "no clear change"
		if r.Outcome() == Different {
			change = figure.Times(r.Times) + " times as long"
		}
		parts = append(parts, fmt.Sprintf("%s instead of %s with %s (%s)", showTypical(during), showTypical(before), f.Engine, change))
	}
	if len(parts) == 0 {
		return ""
	}
	return "At " + Offered{Rate: faultRate}.String() + ", " + trialNamed(name).clause + ", " + j.Work.meanName() + " took " + figure.List(parts) + "."
}

// latencyTable has the latencies of each site's clients before a fault, and at its end.
func (j judge) latencyTable(name string) (head []string, rows [][]string) {
	for _, c := range j.Work.clientsOf(trial{}) {
		for _, f := range j.Faults {
			var before, during []SiteLatency
			for _, r := range f.Rounds {
				before, during = append(before, fromSite(r.Before, c.Site)...), append(during, fromSite(r.During, c.Site)...)
			}
			if f.Name != name || len(before) == 0 || len(during) == 0 {
				continue
			}
			row := []string{strings.TrimSuffix("clients in "+c.Site, " in "), f.Engine}
			w0, r0 := excessesOf("", "", before, excess.Evidence{})
			w1, r1 := excessesOf("", "", during, excess.Evidence{})
			row = append(row, w0.Show(w0.P50us), w1.Show(w1.P50us), w1.Show(w1.P99us))
			if j.Work.hasReads() {
				row = append(row, r0.Show(r0.P50us), r1.Show(r1.P50us), r1.Show(r1.P99us))
			}
			rows = append(rows, row)
		}
	}
	head = []string{"", "", "write p50 before", "write p50 during", "write p99 during"}
	if j.Work.hasReads() {
		head = append(head, "read p50 before", "read p50 during", "read p99 during")
	}
	return head, rows
}

// inOrder lists the engines' times, the shortest first: "vsr VERB after 0.3 s, raft after
// 1.4 s".
func inOrder(verb, preposition string, entries []entry, standings []Standing) string {
	slices.SortStableFunc(entries, lowestFirst)
	var parts []string
	for _, e := range entries {
		parts = append(parts, e.engine+" "+verb+preposition+figure.Seconds(Typical(e.rounds)))
		verb = ""
	}
	text := strings.Join(parts, ", ")
	for _, s := range standings {
		switch s.Outcome {
		case TooFew:
			text += ", in a single round"
		case TooNoisy:
			text += ": no clear winner, because the rounds differ too much"
		case Even:
			text += ": no difference beyond noise"
		case Different:
			text += fmt.Sprintf(": %s takes %s times as long (%s)", s.Next, figure.Times(s.Ratio.Times), s.Ratio.Interval())
		}
	}
	return text + "."
}

// ways lists the values of Recovery.Way, and how the report's sentences name each value.
var ways = []struct{ name, words string }{
	{"log", "by its log"}, {"snapshot", "by a snapshot"}, {"new", "as a new replica"},
}

// recoveries compares how fast replicas catch up, separately for each way to catch up.
func (j judge) recoveries() (Finding, bool) {
	out := Finding{Topic: Recoveries}
	var parts []string
	for _, way := range ways {
		var entries []entry
		for _, r := range j.Recoveries {
			if r.Way == way.name && r.Problem == "" && r.TookS > 0 && !j.wrong[r.Engine] {
				i := slices.IndexFunc(entries, func(e entry) bool { return e.engine == r.Engine })
				if i < 0 {
					i, entries = len(entries), append(entries, entry{engine: r.Engine})
				}
				entries[i].rounds = append(entries[i].rounds, r.TookS)
			}
		}
		if s, ok := rank(way.words, entries, true); ok {
			out.Standings = append(out.Standings, s)
		} else if len(entries) == 1 {
			parts = append(parts, way.words+" after "+figure.Seconds(Typical(entries[0].rounds)))
			out.Name = entries[0].engine
		}
	}
	switch {
	case len(out.Standings) > 0:
		out.Text = catchesUp.sentence(out.Standings)
	case len(parts) > 0:
		out.Text = out.Name + " has a replica caught up " + figure.List(parts) + "."
		out.Name = ""
	default:
		return out, false
	}
	return out, true
}

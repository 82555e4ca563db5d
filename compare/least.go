package compare

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/diarchy/diarchy/compare/internal/excess"
	"github.com/diarchy/diarchy/internal/lab/figure"
	"github.com/diarchy/diarchy/internal/lab/topology"
)

// least returns the least possible latency of a write and of a read on an engine. Both are 0
// if the work has neither a round trip nor a sync of its own.
func least(w Work, h Host, e Engine) (writeUS, readUS float64) {
	if w.Layout != nil {
		return leastOf(w, h, e, w.Layout.topology(), w.home())
	}
	if w.RTTus == 0 && w.SyncUS == 0 {
		return 0, 0
	}
	if w.ReadLevel == "linearizable" { // a weaker read asks no other node
		readUS = w.RTTus
	}
	return w.RTTus + leastSyncUS(w, h, e), readUS
}

// leastFrom is least for a layout, with the leader and the client in the given sites.
func leastFrom(w Work, h Host, e Engine, leader, client string) (writeUS, readUS float64) {
	t := w.Layout.topology()
	t.Clients = []topology.Clients{{Site: client, Share: 1}}
	return leastOf(w, h, e, t, leader)
}

// leastOf is least on average over the clients of a topology.
func leastOf(w Work, h Host, e Engine, t topology.Topology, leader string) (writeUS, readUS float64) {
	for _, c := range t.Clients {
		writeUS += c.Share * t.Write(leader, c.Site)
		if w.hasReads() {
			readUS += c.Share * t.Read(leader, c.Site, w.ReadLevel)
		}
	}
	return writeUS + leastSyncUS(w, h, e), readUS
}

func leastSyncUS(w Work, h Host, e Engine) float64 {
	if e.inMemory() {
		return 0
	}
	return w.SyncUS + h.FastestSyncUS
}

func (e Engine) inMemory() bool { return e.Settings["durability"] == "memory" }

// Excess compares the latency of one kind of operation, on one engine under one load, with
// the least that is possible.
type Excess struct {
	Engine, At string
	// Kind is "write" or "read".
	Kind                  string
	LeastUS, P50us, P99us float64

	// cause has no text unless the latency is far above the least possible.
	cause excess.Cause
}

// evidence returns what is known of a load, apart from its latencies and its sites.
func (r *Result) evidence(l Load) excess.Evidence {
	usedCores := l.Believed(func(round Round) float64 {
		us, _ := round.Cost.CPUus()
		if clients := round.Cost.ClientsCPUus; clients != nil {
			us += *clients
		}
		return us / 1e6 * round.PerSecond
	})
	w := r.Work
	return excess.Evidence{
		FellBehind: l.Rate > 0 && Typical(l.Believed(l.Reached)) < keptMin, CPU: r.Host.Busy + Typical(usedCores)/float64(max(r.Host.Cores, 1)),
		Commit: w.RTTus, Sync: w.busySyncUS() + r.Host.FsyncP50us, Loss: w.LossPercent > 0,
	}
}

// excessesOf sums up the rounds of one site's clients. There must be one.
func excessesOf(engine, at string, rounds []SiteLatency, e excess.Evidence) (write, read Excess) {
	sum := func(kind string, leastUS float64, of func(SiteLatency) *Latency) Excess {
		var p50, p99 []float64
		for _, round := range rounds {
			if l := of(round); l != nil {
				p50, p99 = append(p50, l.P50us), append(p99, l.P99us)
			}
		}
		x := Excess{Engine: engine, At: at, Kind: kind, LeastUS: leastUS, P50us: Typical(p50), P99us: Typical(p99)}
		e.IsWrite, e.Least, e.P50, e.P99 = kind == "write", x.LeastUS, x.P50us, x.P99us
		x.cause = excess.Explain(e)
		return x
	}
	return sum("write", rounds[0].LeastWriteUS, func(s SiteLatency) *Latency { return s.Writes }),
		sum("read", rounds[0].LeastReadUS, func(s SiteLatency) *Latency { return s.Reads })
}

// Title names the load and the kind: "300 a second, writes".
func (e Excess) Title() string { return e.At + ", " + e.Kind + "s" }

// Times formats a latency as a multiple of the least possible.
func (e Excess) Times(us float64) string {
	if x := us / e.LeastUS; x < 9.995 {
		return strconv.FormatFloat(x, 'f', 2, 64)
	}
	return figure.Short(us / e.LeastUS)
}

// Show formats one of the latencies, or a dash if no such operation was answered.
func (e Excess) Show(us float64) string {
	if e.P50us == 0 {
		return "-"
	}
	return figure.Micros(us)
}

// Excesses returns an Excess for each load and kind of operation that has a least possible
// latency. They are sorted by load, then writes before reads, then by engine. A layout has [Reaches] instead.
func Excesses(r *Result) []Excess {
	if r.Work.Layout != nil {
		return nil
	}
	type placed struct {
		Excess
		load Load
	}
	var all []placed
	for _, l := range r.Loads {
		var rounds []SiteLatency
		for _, round := range l.Rounds {
			if round.Problem == "" {
				rounds = append(rounds, SiteLatency{Writes: round.Writes, Reads: round.Reads, LeastWriteUS: l.LeastWriteUS, LeastReadUS: l.LeastReadUS})
			}
		}
		if len(rounds) == 0 {
			continue
		}
		write, read := excessesOf(l.Engine, l.At(), rounds, r.evidence(l))
		for _, e := range []Excess{write, read} {
			if e.LeastUS > 0 && e.P50us > 0 {
				all = append(all, placed{e, l})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b placed) int {
		return cmp.Or(cmp.Compare(a.load.Rate, b.load.Rate), cmp.Compare(a.load.Clients, b.load.Clients),
			cmp.Compare(b.Kind, a.Kind), position(r, a.Engine)-position(r, b.Engine))
	})
	out := make([]Excess, len(all))
	for i, p := range all {
		out[i] = p.Excess
	}
	return out
}

// againstLeast says how close the engines come to the least possible latency, under the
// greatest load that all of them kept up with. Under a greater one, latency measures a queue.
func (j judge) againstLeast() (Finding, bool) {
	if j.Work.Layout != nil {
		return j.sitesAgainstLeast()
	}
	all := slices.DeleteFunc(Excesses(j.Result), func(e Excess) bool { return j.wrong[e.Engine] })
	if len(all) == 0 {
		return Finding{}, false
	}
	at := all[0].At
	for _, e := range all {
		if !slices.ContainsFunc(j.Loads, func(l Load) bool { return l.At() == e.At && l.Rate > 0 && !j.wrong[l.Engine] && !l.KeptRate() }) {
			at = e.At
		}
	}
	var clauses []string
	for _, kind := range []string{"write", "read"} {
		var parts []string
		unit := " times the least possible"
		for _, e := range all {
			if e.At == at && e.Kind == kind {
				parts, unit = append(parts, e.Times(e.P50us)+unit+" on "+e.Engine), " times"
			}
		}
		if len(parts) > 0 {
			clauses = append(clauses, "the median "+kind+" takes "+figure.List(parts))
		}
	}
	return Finding{Topic: Least, Name: at, Text: fmt.Sprintf("At %s, %s.", at, strings.Join(clauses, "; ")), Notes: causesOf(all)}, true
}

// sitesAgainstLeast says how far each engine's medians are from the least possible, whatever the places.
func (j judge) sitesAgainstLeast() (Finding, bool) {
	var all []Excess
	most := map[string]float64{}
	for _, x := range Reaches(j.Result) {
		for _, e := range []Excess{x.Write, x.Read} {
			e.At = x.Title()
			if e.P50us > 0 && !j.wrong[e.Engine] {
				all, most[e.Engine] = append(all, e), max(most[e.Engine], e.P50us-e.LeastUS)
			}
		}
	}
	var parts []string
	for _, e := range j.Engines {
		if us, ok := most[e.Name]; ok {
			parts = append(parts, figure.Micros(us)+" on "+e.Name)
		}
	}
	text := "The medians exceed the least possible by at most " + figure.List(parts) + "."
	return Finding{Topic: Least, Text: text, Notes: causesOf(all)}, len(all) > 0
}

// causesOf has a note for each reason why latencies are far above the least possible. Each begins with the worst case
// of each engine.
func causesOf(all []Excess) (notes []string) {
	shown := func(e Excess) float64 {
		if e.cause.IsTail {
			return e.P99us
		}
		return e.P50us
	}
	all = slices.DeleteFunc(slices.Clone(all), func(e Excess) bool { return e.cause.Text == "" })
	slices.SortStableFunc(all, func(a, b Excess) int { return cmp.Compare(shown(b)-b.LeastUS, shown(a)-a.LeastUS) })
	var reasons []string
	worst := map[string][]Excess{}
	for _, e := range all {
		why := e.cause.Text
		if worst[why] == nil {
			reasons = append(reasons, why)
		}
		if !slices.ContainsFunc(worst[why], func(o Excess) bool { return o.Engine == e.Engine }) {
			worst[why] = append(worst[why], e)
		}
	}
	for _, why := range reasons {
		var cases []string
		for _, e := range worst[why] {
			name := map[bool]string{false: "the median " + e.Kind, true: "the p99 of " + e.Kind + "s"}[e.cause.IsTail]
			cases = append(cases, fmt.Sprintf("On %s, %s reaches %s where %s is possible (%s).", e.Engine, name, figure.Micros(shown(e)), figure.Micros(e.LeastUS), e.At))
		}
		notes = append(notes, strings.Join(append(cases, why), " "))
	}
	return notes
}

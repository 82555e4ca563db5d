package compare

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/diarchy/diarchy/internal/lab/figure"
)

// least returns the least possible latency of a write and of a read on an engine. Both are 0
// if the work has neither a round trip nor a sync of its own.
func least(w Work, h Host, e Engine) (writeUS, readUS float64) {
	if w.Layout != nil {
		return leastFrom(w, h, e, w.Layout.home(), w.Layout.home())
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
	if w.hasReads() {
		readUS = w.Layout.leastReadUS(leader, client, w.ReadLevel)
	}
	return w.Layout.leastWriteUS(leader, client) + leastSyncUS(w, h, e), readUS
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
// latency. They are sorted by load, then writes before reads, then by engine.
func Excesses(r *Result) []Excess {
	type placed struct {
		Excess
		load Load
	}
	var all []placed
	add := func(l Load, kind string, leastUS float64, of func(Round) *Latency) {
		var p50, p99 []float64
		for _, round := range l.Rounds {
			if x := of(round); x != nil && round.Problem == "" {
				p50, p99 = append(p50, x.P50us), append(p99, x.P99us)
			}
		}
		if leastUS > 0 && len(p50) > 0 {
			all = append(all, placed{Excess{l.Engine, l.At(), kind, leastUS, Typical(p50), Typical(p99)}, l})
		}
	}
	for _, l := range r.Loads {
		add(l, "write", l.LeastWriteUS, func(r Round) *Latency { return r.Writes })
		add(l, "read", l.LeastReadUS, func(r Round) *Latency { return r.Reads })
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
	return Finding{Topic: Least, Name: at, Text: fmt.Sprintf("At %s, %s.", at, strings.Join(clauses, "; "))}, true
}

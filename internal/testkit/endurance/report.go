package endurance

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Report returns three tables in Markdown: what each kind of event has cost the clients and the buyers, and the usage of resources.
func (h History) Report() string {
	var waits []Span
	for _, requests := range groupBy(h.Requests, func(r Request) string { return r.Client + " " + r.Group }) {
		waits = append(waits, pauses(requests)...)
	}
	b := &strings.Builder{}
	b.WriteString("| Event | Times | Requests | Failed | Busy in a spike | Longest pause | All is well after |\n|---|---|---|---|---|---|---|\n")
	episodes := groupBy(h.Episodes, func(e Episode) string { return e.Event })
	for _, event := range slices.Sorted(maps.Keys(episodes)) {
		c := h.costOf(episodes[event], waits)
		fmt.Fprintf(b, "| %s | %d | %d | %d | %d | %.1f s | %.0f s |\n",
			event, len(episodes[event]), c.requests, c.failed, c.busy, c.pause.Seconds(), c.recovery.Seconds())
	}
	b.WriteString("\n| Event | Orders | Repeated | Slowest order |\n|---|---|---|---|\n")
	for _, event := range slices.Sorted(maps.Keys(episodes)) {
		if all, repeated, slowest := h.ordersIn(episodes[event]); all > 0 {
			fmt.Fprintf(b, "| %s | %d | %d | %.1f s |\n", event, all, repeated, slowest.Seconds())
		}
	}
	b.WriteString("\n| Peak usage | First half | Second half |\n|---|---|---|\n")
	levels, isComparable := h.levels()
	for _, l := range levels {
		fmt.Fprintf(b, "| %s | %.0f | %.0f |\n", l.Name, l.early, l.late)
	}
	if !isComparable {
		b.WriteString("\nGrowth was not judged: that needs two rounds of events.\n")
	}
	return b.String()
}

// Errors returns a line for each request that has failed, even with an excuse.
func (h History) Errors() string {
	b := &strings.Builder{}
	for _, r := range h.Requests {
		if r.failed() {
			fmt.Fprintln(b, r)
		}
	}
	return b.String()
}

type cost struct {
	requests, failed, busy int
	pause, recovery        time.Duration // the longest
}

func (h History) costOf(episodes []Episode, pauses []Span) (c cost) {
	for _, e := range episodes {
		for _, r := range h.Requests {
			if !e.has(r.End) {
				continue
			}
			if c.requests++; e.Class == Overload && h.excuses(e, r) {
				c.busy++
			} else if r.failed() {
				c.failed++
			}
		}
		for _, p := range pauses {
			if e.overlaps(p) {
				c.pause = max(c.pause, min(p.End, e.End)-p.Begin)
			}
		}
		recovery, _ := h.Recovery(e)
		c.recovery = max(c.recovery, recovery-e.EventEnd)
	}
	return c
}

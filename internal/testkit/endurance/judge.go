package endurance

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"
)

const (
	// noticeWithin is how long requests may fail before status must know.
	noticeWithin = 10 * time.Second
	// RecoverWithin is how long after an event status may still report problems.
	RecoverWithin = 2 * time.Minute
	// Calm is how long status must say that all is well before an episode ends.
	Calm = 8 * time.Second
	// growthMax is the factor by which a peak in the second half of a run may exceed that in the first.
	growthMax = 1.25
)

// findings are violations by kind. One outage fails thousands of requests, so only the first of each kind is told.
type findings map[string][]string

func (f findings) add(kind string, example any) { f[kind] = append(f[kind], fmt.Sprint(example)) }

func (f findings) list() (violations []string) {
	for _, kind := range slices.Sorted(maps.Keys(f)) {
		violations = append(violations, fmt.Sprintf("%s (%d); the first: %s", kind, len(f[kind]), f[kind][0]))
	}
	return violations
}

// Audit compares a group's state at an instant with what its clients were told. executed says how often each key was written.
func (h History) Audit(group string, at time.Duration, executed map[string]int) []string {
	found, unexplained := findings{}, maps.Clone(executed)
	for _, r := range h.Requests {
		if r.Group != group || r.Key == "" {
			continue
		}
		delete(unexplained, r.Key)
		var kind string
		switch times := executed[r.Key]; {
		case times > 1:
			kind = "commands were executed more than once"
		case times == 0 && r.End <= at && (!r.failed() || r.Happened == "yes"):
			kind = "commands are lost"
		case times == 1 && r.Happened == "no":
			kind = "rejected commands were executed"
		case times == 1 && r.Begin > at:
			kind = "the state has later commands"
		default:
			continue
		}
		found.add(kind, r.Key+", "+r.String())
	}
	for _, key := range slices.Sorted(maps.Keys(unexplained)) {
		found.add("the state has commands that nobody sent", key)
	}
	return found.list()
}

// Judge returns the violations within an episode: errors that no event excuses, a status that hides an outage, and one that
// does not recover.
func (h History) Judge(e Episode) []string {
	found := findings{}
	for _, r := range h.Requests {
		if e.has(r.End) && r.failed() && !slices.ContainsFunc(h.Episodes, func(cause Episode) bool { return h.excuses(cause, r) }) {
			found.add(fmt.Sprintf("%s got the error %s", r.Client, r.Code), r)
		}
	}
	for group, requests := range groupBy(h.Requests, func(r Request) string { return r.Group }) {
		troubles := slices.Concat(pauses(requests), streaks(requests))
		for _, p := range h.Probes {
			known := Span{p.Begin - noticeWithin, p.End}
			if e.has(p.End) && p.Well && slices.ContainsFunc(troubles, func(s Span) bool { return s.covers(known) }) {
				found.add(fmt.Sprintf("status said that all is well after requests to %s had failed for %v", group, noticeWithin), p.Span)
			}
		}
	}
	violations := found.list()
	if at, ok := h.Recovery(e); !ok || at > e.EventEnd+RecoverWithin {
		violations = append(violations, fmt.Sprintf("status did not say that all is well %v after the event", RecoverWithin))
	}
	return violations
}

func (h History) excuses(e Episode, r Request) bool {
	switch e.Class {
	case Overload:
		return r.Code == "busy" && r.overlaps(Span{e.Begin, e.EventEnd})
	case Fault:
		recovery, _ := h.Recovery(e)
		return r.overlaps(Span{e.Begin, recovery})
	}
	return false
}

// Recovery returns the first time after an event from which status said for [Calm] that all is well, or else the episode's end.
func (h History) Recovery(e Episode) (at time.Duration, ok bool) {
	wasWell := false
	for _, p := range h.Probes {
		if !(Span{e.EventEnd, e.End}).covers(p.Span) {
			continue
		}
		if !wasWell {
			at = p.End
		}
		if wasWell = p.Well; p.Well && p.End-at >= Calm {
			return at, true
		}
	}
	return e.End, false
}

// pauses returns the spans from the first unserved request, or the previous success if that is later, to the next success.
func pauses(requests []Request) (all []Span) {
	var served []time.Duration
	for _, r := range requests {
		if !r.failed() {
			served = append(served, r.End)
		}
	}
	if len(requests) > 0 {
		served = append(served, requests[len(requests)-1].End) // a pause that has not ended
	}
	for _, t := range served {
		all = append(all, Span{t, t})
	}
	for _, r := range requests {
		from := r.Begin
		for i, _ := slices.BinarySearch(served, from); i < len(all) && from < r.End; i++ {
			all[i].Begin, from = min(all[i].Begin, from), all[i].End
		}
	}
	return all
}

// streaks returns the spans in which a request failed at least once a second, even if others succeeded.
func streaks(requests []Request) (all []Span) {
	for _, r := range requests {
		if !r.failed() {
			continue
		}
		if len(all) == 0 || r.End-all[len(all)-1].End > time.Second {
			all = append(all, Span{Begin: r.End})
		}
		all[len(all)-1].End = r.End
	}
	return all
}

// A level is the highest usage in each half of a run.
type level struct {
	Gauge
	early, late float64
}

// levels also reports whether the halves are comparable: they are if the second has no new kind of event.
func (h History) levels() (all []level, isComparable bool) {
	half := (len(h.Episodes) + 1) / 2
	byGauge, seen := map[Gauge]level{}, map[string]bool{}
	isComparable = half < len(h.Episodes)
	for i, e := range h.Episodes {
		isComparable = isComparable && (i < half || seen[e.Event])
		seen[e.Event] = true
		for g, usage := range e.Usage {
			l := byGauge[g]
			if l.Gauge = g; i < half {
				l.early = max(l.early, usage)
			} else {
				l.late = max(l.late, usage)
			}
			byGauge[g] = l
		}
	}
	return slices.SortedFunc(maps.Values(byGauge), func(a, b level) int { return cmp.Compare(a.Name, b.Name) }), isComparable
}

// Growth returns a violation for each resource that has not levelled off. [History.Report] says if the run is too short to tell.
func (h History) Growth() (violations []string) {
	levels, isComparable := h.levels()
	for _, l := range levels {
		if isComparable && l.late > max(growthMax*l.early, l.Allowance) {
			violations = append(violations, fmt.Sprintf("%s: the peak has grown from %.0f to %.0f", l.Name, l.early, l.late))
		}
	}
	return violations
}

func groupBy[T any](all []T, key func(T) string) map[string][]T {
	groups := map[string][]T{}
	for _, v := range all {
		groups[key(v)] = append(groups[key(v)], v)
	}
	return groups
}

package compare

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/internal/lab/figure"
)

// Headline sums up the whole result in one sentence, for readers who read nothing else.
func Headline(r *Result) string {
	j := judge{r, Wrong(r)}
	if len(j.wrong) > 0 {
		return figure.List(slices.Sorted(maps.Keys(j.wrong))) + " gave its clients wrong answers or lost writes in this test: do not use it before you know why."
	}
	parts := slices.DeleteFunc([]string{j.throughputClause(), j.outageClause()}, func(s string) bool { return s == "" })
	if len(parts) == 0 {
		return "This comparison has no figures."
	}
	text := strings.Join(parts, "; ") + "."
	if len(parts) == 1 && parts[0] == j.outageClause() {
		text = strings.ToUpper(text[:1]) + text[1:]
	}
	if r.Host.Busy > busyMax {
		return "On a machine that was busy with other work, " + text
	}
	return text
}

// throughputClause compares throughput under the greatest load, where the engine is the bottleneck.
func (j judge) throughputClause() string {
	standings := j.contest(false, false, Round.perSecond)
	if len(standings) == 0 {
		found, ok := j.throughput()
		if !ok {
			found, _ = j.rates()
		}
		return strings.TrimSuffix(found.Text, ".")
	}
	s := standings[len(standings)-1]
	first, second := s.Level[0], cmp.Or(s.Next, s.Level[len(s.Level)-1])
	times := figure.Times(s.Ratio.Times)
	switch {
	case s.Outcome == TooFew:
		return fmt.Sprintf("%s did %s times as much work as %s, but one round proves little", first, times, second)
	case s.Outcome == Different && len(s.Level) == 1:
		return fmt.Sprintf("%s did %s times as much work as %s", first, times, second)
	case s.Outcome == Different:
		return fmt.Sprintf("%s did the same amount of work, %s times as much as %s", figure.List(s.Level), times, second)
	case s.Outcome == Even:
		return figure.List(s.Level) + " did the same amount of work"
	}
	return figure.List(s.Level) + " did about the same amount of work, but the rounds differ too much to be sure"
}

// outageClause says how long writes stopped on each engine after one kind of fault. It chooses the
// first of faultKinds after which the writes of at least one engine stopped for Work.OutageMinS or longer.
// The repetitions with equal timeouts (see EqualTimeouts) do not count for this choice.
func (j judge) outageClause() string {
	for _, k := range faultKinds {
		own, longest := j.outageTimes(k.name)
		if longest < j.Work.OutageMinS() {
			continue
		}
		text := fmt.Sprintf("%s, writes stopped for %s", k.clause, own)
		if equal, _ := j.outageTimes(k.name + EqualTimeouts); equal != "" {
			text += " (with equal timeouts: " + equal + ")"
		}
		return text
	}
	return ""
}

// outageTimes lists how long writes stopped for each engine under a fault, the shortest first.
func (j judge) outageTimes(fault string) (text string, longest float64) {
	var entries []entry
	for _, f := range j.Faults {
		if seconds, never := f.Outage(); f.Name == fault && never == 0 && len(seconds) > 0 {
			entries = append(entries, entry{f.Engine, seconds})
			longest = max(longest, Typical(seconds))
		}
	}
	slices.SortStableFunc(entries, func(a, b entry) int { return cmp.Compare(Typical(a.rounds), Typical(b.rounds)) })
	parts := []string{}
	for _, e := range entries {
		parts = append(parts, figure.Seconds(Typical(e.rounds))+" with "+e.engine)
	}
	return figure.List(parts), longest
}

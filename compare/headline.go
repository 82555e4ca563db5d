package compare

import (
	"cmp"
	"fmt"
	"maps"
	"math"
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
	parts := slices.DeleteFunc([]string{j.placesClause(), j.throughputClause(), j.outageClause(), j.rejectionClause()}, func(s string) bool { return s == "" })
	if len(parts) == 0 {
		return "This comparison has no figures."
	}
	text := strings.Join(parts, "; ") + "."
	switch {
	case r.Host.Busy > busyMax:
		return "On a machine that was busy with other work, " + text
	case parts[0] == j.throughputClause(): // it begins with an engine's name
		return text
	}
	return capital(text)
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
	case s.Outcome == TooFew && s.Next != "":
		return fmt.Sprintf("%s did %s times as much work as %s, but one round proves little", first, times, second)
	case s.Outcome == Different && len(s.Level) == 1:
		return fmt.Sprintf("%s did %s times as much work as %s", first, times, second)
	case s.Outcome == Different && s.Undecided:
		return fmt.Sprintf("%s did %s times as much work as %s, and the rounds differ too much to rank it against %s", first, times, second, figure.List(s.Level[1:]))
	case s.Outcome == Different:
		return fmt.Sprintf("%s did the same amount of work, %s times as much as %s", figure.List(s.Level), times, second)
	case s.Outcome == Even || s.Outcome == TooFew:
		return figure.List(s.Level) + " did the same amount of work"
	}
	return fmt.Sprintf("%s did %s times as much work as %s, but the rounds differ too much to be sure", first, times, second)
}

// rejectionClause warns of a workload that has mostly measured how fast the state machine says no.
func (j judge) rejectionClause() string {
	var commands, rejected float64
	for _, l := range j.Loads {
		for _, r := range l.Rounds {
			commands, rejected = commands+float64(r.Done)*(1-j.Work.ReadPercent/100), rejected+float64(r.Refused)
		}
	}
	if rejected <= commands/2 {
		return ""
	}
	return fmt.Sprintf("the state machine rejected %s of the commands, so try a --corpus that it accepts", figure.Percent(min(1, rejected/commands)))
}

// outageClause says how long writes stopped on each engine after one kind of fault. It chooses the
// first of faultKinds after which the writes of at least one engine stopped for Work.OutageMinS or longer.
// The repetitions with equal timeouts (see EqualTimeouts) do not count for this choice.
func (j judge) outageClause() string {
	for _, k := range faultKinds {
		own, longest := j.outageTimes(k.name)
		if longest < j.Work.OutageMinS() || k.name == overload {
			continue
		}
		text := j.Work.harm(&k) + " " + own
		if equal, _ := j.outageTimes(k.name + EqualTimeouts); equal != "" {
			text += " (with equal timeouts: " + equal + ")"
		}
		if needed := j.Work.neededFor(&k); len(needed) > 0 {
			text += "; without " + figure.Either(needed) + ", they stop until a person acts"
		}
		return text
	}
	return ""
}

// outageTimes lists how long writes stopped for each engine under a fault, the shortest first.
func (j judge) outageTimes(fault string) (text string, longest float64) {
	entries := j.outageEntries(fault)
	for _, e := range entries {
		longest = max(longest, Typical(e.rounds))
	}
	slices.SortStableFunc(entries, lowestFirst)
	parts := []string{}
	for _, e := range entries {
		parts = append(parts, figure.Seconds(Typical(e.rounds))+" with "+e.engine)
	}
	return figure.List(parts), longest
}

// outageEntries returns the times without writes under a fault, for each engine on which writes always went on. The losses
// of the leader's site count as one fault: each round has their mean.
func (j judge) outageEntries(fault string) (out []entry) {
	for _, e := range j.Engines {
		var places [][]float64
		rounds := math.MaxInt
		for _, f := range j.faultsLike(e.Name, fault) {
			seconds, never := f.Outage()
			if places, rounds = append(places, seconds), min(rounds, len(seconds)); never > 0 {
				rounds = 0
			}
		}
		if len(places) == 0 || rounds == 0 {
			continue
		}
		means := make([]float64, rounds)
		for _, seconds := range places {
			for i := range means {
				means[i] += seconds[i] / float64(len(places))
			}
		}
		out = append(out, entry{e.Name, means})
	}
	return out
}

// faultsLike returns an engine's results for a fault in all places where it hit the leader. The name has no site.
// It returns none if another engine has more places, because means over different places cannot be compared.
func (j judge) faultsLike(engine, fault string) []Fault {
	of, most := map[string][]Fault{}, 0
	for _, f := range j.Faults {
		t := trialNamed(f.Name)
		if strings.Replace(f.Name, t.name(), t.faultKind.name, 1) == fault && j.Work.hitsLeader(t) {
			of[f.Engine] = append(of[f.Engine], f)
			most = max(most, len(of[f.Engine]))
		}
	}
	if len(of[engine]) < most {
		return nil
	}
	return of[engine]
}

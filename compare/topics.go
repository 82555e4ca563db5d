package compare

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/diarchy/diarchy/internal/lab/figure"
)

// promises says whether all answers were right. This finding comes first, because figures
// mean nothing if answers were wrong.
func (j judge) promises() Finding {
	all := Verdicts(j.Result)
	text, bad := Checked(all)
	switch {
	case bad:
		text += " Their figures are not compared."
	case len(all) == 0:
		text = "No load was run, so nothing was checked."
	case slices.ContainsFunc(all, func(w Where) bool { return w.Checked > 0 && int64(w.Checked) < w.Done }):
		text += " That check is too slow for all operations. The other writes were checked only for a log position of their own."
	}
	return Finding{Topic: Promises, Text: text, Bad: bad}
}

// Checked sums up verdicts in one sentence. It lists the errors found, or says that there
// were none.
func Checked(all []Where) (text string, bad bool) {
	var broken, unsure []string
	checked, done := int64(0), int64(0)
	for _, v := range all {
		checked, done = checked+int64(v.Checked), done+v.Done
		switch {
		case v.Broken():
			broken = append(broken, v.Engine+" "+v.broke()+" ("+v.At+")")
		case !v.Good():
			unsure = append(unsure, v.Engine)
		}
	}
	slices.Sort(unsure)
	count := figure.Whole(checked) + " operations checked: "
	if checked < done {
		count = "Of " + figure.Whole(done) + " operations in all rounds, a sample of " + figure.Whole(checked) + " was checked: "
	}
	switch {
	case len(broken) > 0:
		return figure.List(shorten(broken)) + ".", true
	case checked == 0 && len(unsure) > 0:
		return "No acknowledged write was lost, but the answers could not be checked.", false
	case len(unsure) > 0:
		return count + "no error found, but not everything could be checked for " + figure.List(slices.Compact(unsure)) + ".", false
	}
	return count + "linearizable, none lost, none doubled.", false
}

// broke describes the errors: "lost 3 acknowledged writes".
func (v Verdict) broke() string {
	var out []string
	if v.Lost > 0 {
		out = append(out, "lost "+english.Plural(v.Lost, "acknowledged write", ""))
	}
	if v.Doubled > 0 {
		out = append(out, "executed "+english.Plural(v.Doubled, "operation", "")+" twice")
	}
	if v.Linearizable == "no" {
		out = append(out, "gave answers that are not linearizable")
	}
	return figure.List(out)
}

// shorten keeps a list short. The last element counts what was left out.
func shorten(all []string) []string {
	if len(all) <= 4 {
		return all
	}
	return append(slices.Clone(all[:3]), fmt.Sprintf("%d more times", len(all)-3))
}

func (r Round) perSecond() float64 { return r.PerSecond }
func (r Round) p99() float64       { return r.Latency.P99us }

// CPUus returns the CPU time per operation of all nodes and state machines, if it is known.
func (c Cost) CPUus() (us float64, known bool) {
	for _, part := range []*float64{c.LeaderCPUus, c.FollowersCPUus, c.MachinesCPUus} {
		if part != nil {
			us, known = us+*part, true
		}
	}
	return us, known
}

var (
	faster    = wording{"is faster", "p99", "%[1]s's p99 is %[2]s times as long"}
	catchesUp = wording{"catches up first", "catching up", "%[1]s takes %[2]s times as long"}
)

func (j judge) throughput() (Finding, bool) {
	standings := j.contest(false, false, Round.perSecond)
	if len(standings) > 0 {
		w := wording{"is ahead", "throughput", "%[2]s times %[1]s's throughput"}
		return Finding{Topic: Throughput, Text: w.sentence(standings), Standings: standings}, true
	}
	return j.describeOnly(Throughput, false, func(l Load) string {
		return figure.Short(Typical(l.Believed(Round.perSecond))) + " operations a second"
	})
}

func (j judge) slowAnswers() (Finding, bool) {
	standings := j.contest(false, true, Round.p99)
	if len(standings) > 0 {
		return Finding{Topic: SlowAnswers, Text: faster.sentence(standings), Standings: standings}, true
	}
	return j.describeOnly(SlowAnswers, false, func(l Load) string {
		return "99 % of the answers within " + figure.Micros(Typical(l.Believed(Round.p99)))
	})
}

func (j judge) costs() (Finding, bool) {
	cpu := func(r Round) float64 { us, _ := r.Cost.CPUus(); return us }
	standings := j.contest(false, true, cpu)
	if len(standings) > 0 {
		w := wording{"takes the least CPU", "CPU", "%[1]s takes %[2]s times as much"}
		return Finding{Topic: Costs, Text: w.sentence(standings), Standings: standings}, true
	}
	return j.describeOnly(Costs, false, func(l Load) string {
		if us := Typical(l.Believed(cpu)); us > 0 {
			return figure.Micros(us) + " of CPU time per operation"
		}
		return ""
	})
}

// describeOnly describes one engine at its greatest load. It is for results in which no two
// engines can be compared.
func (j judge) describeOnly(topic Topic, open bool, say func(Load) string) (Finding, bool) {
	at := j.places(open)
	slices.Reverse(at)
	for _, p := range at {
		for _, l := range j.Loads {
			if l.Clients != p.clients || l.Rate != p.rate || j.wrong[l.Engine] || len(l.Believed(Round.perSecond)) == 0 {
				continue
			}
			if words := say(l); words != "" {
				return Finding{Topic: topic, Text: fmt.Sprintf("%s at %s: %s.", l.Engine, l.At(), words)}, true
			}
		}
	}
	return Finding{}, false
}

// rates says which offered rates the engines kept up with, and then which engine answers
// faster.
func (j judge) rates() (Finding, bool) {
	at := j.places(true)
	if len(at) == 0 {
		return Finding{}, false
	}
	kept := map[string]float64{}
	for _, l := range j.Loads {
		if l.Rate > 0 && !j.wrong[l.Engine] {
			kept[l.Engine] = max(kept[l.Engine], 0)
			if l.KeptRate() {
				kept[l.Engine] = max(kept[l.Engine], l.Rate)
			}
		}
	}
	if len(kept) == 0 {
		return Finding{}, false
	}
	out := Finding{Topic: Rates, Standings: j.contest(true, true, Round.p99)}
	names := slices.SortedFunc(maps.Keys(kept), func(a, b string) int {
		return cmp.Or(cmp.Compare(kept[b], kept[a]), cmp.Compare(a, b))
	})
	best, worst := kept[names[0]], kept[names[len(names)-1]]
	switch {
	case best == 0:
		out.Text = "No engine keeps up with any of the offered rates."
	case worst == at[len(at)-1].rate && len(out.Standings) > 0:
		out.Text = "All engines keep up with every rate; " + strings.Replace(faster.sentence(out.Standings), "N"+tooNoisy[1:], tooNoisy, 1)
	default:
		var parts []string
		for _, name := range names[1:] {
			if kept[name] == 0 {
				parts = append(parts, name+" with no rate")
			} else {
				parts = append(parts, name+" with "+figure.Short(kept[name]))
			}
		}
		first := names[0] + " keeps up with " + figure.Short(best) + " operations a second"
		out.Text = strings.Join(append([]string{first}, parts...), ", ") + "."
	}
	return out, true
}

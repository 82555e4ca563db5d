package compare

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/internal/lab/figure"
)

// At names the load, for example "64 clients" or "5,000 a second".
func (l Load) At() string {
	switch {
	case l.Rate > 0:
		return figure.Short(l.Rate) + " a second"
	case l.Clients == 1:
		return "1 client"
	}
	return figure.Whole(int64(l.Clients)) + " clients"
}

// wording has the phrases for comparing one figure.
type wording struct {
	// verb says that an engine is the best, for example "is ahead".
	verb string
	// name is the figure's name, for example "throughput".
	name string
	// ratio is a format string for the next engine's name and the ratio.
	ratio string
}

const tooNoisy = "no clear winner"

// sentence describes the standings. It combines standings with the same outcome.
func (w wording) sentence(all []Standing) string {
	var parts []string
	rest := slices.Clone(all) // sorted below: the clearest outcomes come first
	slices.SortStableFunc(rest, func(a, b Standing) int { return cmp.Compare(b.Outcome, a.Outcome) })
	for len(rest) > 0 {
		var same, others []Standing
		for _, s := range rest {
			if sameClause(s, rest[0]) {
				same = append(same, s)
			} else {
				others = append(others, s)
			}
		}
		parts = append(parts, w.clause(same, len(same) == len(all)))
		rest = others
	}
	text := strings.Join(parts, "; ") + "."
	if rest, noisy := strings.CutPrefix(text, tooNoisy); noisy {
		text = "N" + tooNoisy[1:] + rest
	}
	return text
}

// sameClause reports whether two standings can share a clause.
func sameClause(a, b Standing) bool {
	x, y := a.Level, b.Level
	if a.Outcome != Different { // then the order has no meaning
		x, y = slices.Sorted(slices.Values(x)), slices.Sorted(slices.Values(y))
	}
	return a.Outcome == b.Outcome && a.Next == b.Next && a.Undecided == b.Undecided && slices.Equal(x, y)
}

func (w wording) clause(same []Standing, every bool) string {
	first := same[0]
	best, at := figure.List(first.Level), places(same, every)
	rival := first.Next
	if rival == "" {
		rival = first.Level[len(first.Level)-1]
	}
	by := fmt.Sprintf(w.ratio, rival, times(same))
	switch {
	case first.Outcome == TooFew && first.Next == "":
		return fmt.Sprintf("%s were equal in %s %s, in a single round", best, w.name, at)
	case first.Outcome == TooFew:
		return fmt.Sprintf(tooNoisy+" in %s %s after a single round, which favoured %s: %s", w.name, at, best, by)
	case first.Outcome == TooNoisy:
		return fmt.Sprintf(tooNoisy+" between %s in %s %s: the noise hides differences of up to %s times", best, w.name, at, figure.Times(widestRatio(same)))
	case first.Outcome == Even:
		return fmt.Sprintf("%s are equal in %s %s: no difference beyond the noise, %s times at most", best, w.name, at, figure.Times(widestRatio(same)))
	case first.Undecided:
		return fmt.Sprintf("%s %s %s: %s%s, but the rounds differ too much to rank it against %s",
			first.Level[0], w.verb, at, by, intervals(same), figure.List(first.Level[1:]))
	case len(first.Level) > 1:
		return fmt.Sprintf("%s are equal in %s %s and ahead of the others: %s%s", best, w.name, at, by, intervals(same))
	}
	return fmt.Sprintf("%s %s %s: %s%s", best, w.verb, at, by, intervals(same))
}

// widestRatio returns the greatest ratio, in either direction, within the confidence
// intervals.
func widestRatio(same []Standing) float64 {
	out := 1.0
	for _, s := range same {
		out = max(out, s.Ratio.High, 1/s.Ratio.Low)
	}
	return out
}

// listedMax is the largest number of loads that are listed one by one.
const listedMax = 3

// places says for which loads the standings hold, for example "at 1 and 64 clients". Standings
// about catching up have no load. For them it names the ways to catch up, for example "by its log".
func places(same []Standing, every bool) string {
	if every && len(same) > listedMax {
		return "at every load"
	}
	var all, numbers []string
	unit := ""
	for _, s := range same {
		number, rest, _ := strings.Cut(s.At, " ")
		all, numbers, unit = append(all, s.At), append(numbers, number), rest
	}
	if c := same[0].At[0]; c < '0' || c > '9' {
		return figure.List(all)
	}
	return "at " + figure.List(numbers) + " " + unit
}

// times lists the ratios or, if there are many, their range.
func times(same []Standing) string {
	if len(same) > listedMax {
		low, high := same[0].Ratio.Times, same[0].Ratio.Times
		for _, s := range same {
			low, high = min(low, s.Ratio.Times), max(high, s.Ratio.Times)
		}
		return span(low, high)
	}
	var out []string
	for _, s := range same {
		out = append(out, figure.Times(s.Ratio.Times))
	}
	return figure.List(out)
}

// intervals lists the confidence intervals in brackets, if they are few.
func intervals(same []Standing) string {
	if len(same) > listedMax {
		return ""
	}
	var out []string
	for _, s := range same {
		out = append(out, span(s.Ratio.Low, s.Ratio.High))
	}
	return " (" + strings.Join(out, ", ") + ")"
}

// Interval formats the confidence interval: "1.9 to 2.3".
func (r Ratio) Interval() string { return span(r.Low, r.High) }

func span(low, high float64) string {
	if a, b := figure.Times(low), figure.Times(high); a != b {
		return a + " to " + b
	}
	return figure.Times(low)
}

// brief describes a round in one line.
func (r *Round) brief() string {
	text := fmt.Sprintf("%s op/s, p50 %s, p99 %s", figure.Short(r.PerSecond), figure.Micros(r.Latency.P50us), figure.Micros(r.Latency.P99us))
	return text + r.Verdict.warning()
}

func (r *FaultRound) brief() string {
	text := "no write was acknowledged after the fault"
	if r.FirstWriteS >= 0 {
		text = "next write after " + figure.Seconds(r.FirstWriteS)
	}
	if len(r.Pauses) > 0 {
		text = "no writes for " + figure.Seconds(r.FirstWriteS)
	}
	if r.Outlasted {
		text += ", until the fault was ended"
	} else if writes := meanUS(r.During, 0); writes != nil {
		text += ", then a median write of " + showTypical(writes)
	}
	return text + r.Verdict.warning()
}

// warning returns a warning to print beside a figure, or "" if the verdict is good.
func (v Verdict) warning() string {
	switch {
	case v.Broken():
		return "; BROKEN: " + v.Why
	case !v.Good() && v.Checked > 0: // if nothing was checked, only the summary at the end says so
		return "; not fully checked: " + v.Why
	}
	return ""
}

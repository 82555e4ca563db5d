package compare

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/lab/figure"
)

// Change compares one figure of one engine with the same figure in an older comparison.
type Change struct {
	Engine string
	// At names the load or the fault, and What names the figure.
	At, What string
	// Better is how many times better the figure is now. A value above 1 always means an
	// improvement, even for latency, where a lower figure is better.
	Better  Ratio
	Outcome Outcome
}

// Baseline checks whether an older result can be compared with a new one. It reads only
// Host and Work of the new result. The error says why the two results cannot be compared. The
// caution is a sentence that says why differences may have other causes than the engines.
func Baseline(old, now *Result) (caution string, err error) {
	if old.Format != Format {
		return "", fmt.Errorf("the baseline has format %d and this program reads format %d: repeat the baseline with this version", old.Format, Format)
	}
	var cautions []string
	was, is := old.Work, now.Work
	was.Repeats, is.Repeats = 0, 0 // the number of rounds may differ
	if was.Machine != is.Machine { // comparing a plugin with the built-in machine is allowed
		cautions = append(cautions, fmt.Sprintf("The baseline ran %s and this comparison %s: differences may be due to the state machine.", was.Machine, is.Machine))
		was.Machine = is.Machine
	}
	if is.Commands > 0 && (was.Commands > 0 || old.Work.Machine == now.Work.Machine) { // a new version of a machine may have other example commands, so ignore their number and size
		is = is.withCommands([][]byte{nil}, true)
		was = was.withCommands([][]byte{nil}, was.Commands > 0)
		if refusedBefore(old) {
			cautions = append(cautions, "The baseline did not count commands that the machine refused, and this comparison does: repeat the baseline.")
		}
	}
	if d := differences(was, is); len(d) > 0 {
		return "", fmt.Errorf("the baseline had another workload (%s): repeat it with the same flags, or compare without it", strings.Join(d, ", "))
	}
	a, b := old.Host, now.Host
	if d := differences(
		Host{CPU: a.CPU, Cores: a.Cores, OS: a.OS, Filesystem: a.Filesystem},
		Host{CPU: b.CPU, Cores: b.Cores, OS: b.OS, Filesystem: b.Filesystem}); len(d) > 0 {
		cautions = append(cautions, "The baseline was made on another computer ("+strings.Join(d, ", ")+"): differences may be due to the computer.")
	}
	return strings.Join(cautions, " "), nil
}

// refusedBefore reports whether the result comes from an older program, which counted
// refusals as errors.
func refusedBefore(r *Result) bool {
	return slices.ContainsFunc(r.Loads, func(l Load) bool {
		return slices.ContainsFunc(l.Rounds, func(x Round) bool { return x.Errors[client.ErrRefused.Code] > 0 })
	})
}

// differences lists the fields that differ, by their names in report.json.
func differences(was, is any) []string {
	var out []string
	a, b := reflect.ValueOf(was), reflect.ValueOf(is)
	for i := range a.NumField() {
		if !a.Type().Field(i).IsExported() {
			continue // not in report.json
		}
		if x, y := a.Field(i).Interface(), b.Field(i).Interface(); !reflect.DeepEqual(x, y) {
			name, _, _ := strings.Cut(a.Type().Field(i).Tag.Get("json"), ",")
			out = append(out, fmt.Sprintf("%s was %v, is %v", strings.ReplaceAll(name, "_", " "), orNone(x), orNone(y)))
		}
	}
	return out
}

func orNone(x any) any {
	if x == "" {
		return "none"
	}
	return x
}

// pair holds the rounds of a figure in the old and in the new result.
type pair struct {
	Change
	was, is []float64
	lower   bool // lower is better
}

// Changes compares each figure that both results have. With many figures, some differ by
// chance, so each difference must be more certain (Bonferroni's correction). If nothing
// has changed, only one comparison in twenty reports any change.
func Changes(old, now *Result) []Change {
	var pairs []pair
	wrong := Wrong(now)
	maps.Copy(wrong, Wrong(old))
	for _, l := range now.Loads {
		i := slices.IndexFunc(old.Loads, func(o Load) bool {
			return o.Engine == l.Engine && o.Clients == l.Clients && o.Rate == l.Rate
		})
		if i < 0 || wrong[l.Engine] {
			continue
		}
		what, f := "throughput", Round.perSecond
		if l.Rate > 0 {
			what, f = "p99", Round.p99
		}
		pairs = append(pairs, pair{Change{Engine: l.Engine, At: l.At(), What: what}, old.Loads[i].Believed(f), l.Believed(f), l.Rate > 0})
	}
	for _, p := range now.Placements {
		if was := old.placement(p.Engine, p.Leader); len(was.Rounds) > 0 && was.offered() == p.offered() && !wrong[p.Engine] {
			reads := now.Work.ReadPercent
			pairs = append(pairs, pair{Change{Engine: p.Engine, At: p.At(), What: "p50"}, was.meanUS(reads), p.meanUS(reads), true})
		}
	}
	for _, f := range now.Faults {
		i := slices.IndexFunc(old.Faults, func(o Fault) bool { return o.Engine == f.Engine && o.Name == f.Name })
		if i < 0 || wrong[f.Engine] {
			continue
		}
		was, _ := old.Faults[i].Outage()
		is, _ := f.Outage()
		pairs = append(pairs, pair{Change{Engine: f.Engine, At: f.Name, What: "time without writes"}, was, is, true})
	}
	slices.SortStableFunc(pairs, func(a, b pair) int {
		return cmp.Compare(position(now, a.Engine), position(now, b.Engine))
	})
	out := make([]Change, len(pairs))
	for i, p := range pairs {
		out[i] = p.Change
		out[i].Better = ratioOf(p.is, p.was, 1-(1-confidence)/float64(len(pairs)))
		if p.lower {
			out[i].Better = out[i].Better.Inverse()
		}
		out[i].Outcome = out[i].Better.Outcome()
	}
	return out
}

// position returns an engine's position among the contestants.
func position(r *Result, engine string) int {
	return slices.IndexFunc(r.Engines, func(e Engine) bool { return e.Name == engine })
}

func (r *Result) engine(name string) Engine { return r.Engines[position(r, name)] }

// Changed sums up the changes in one sentence. It lists the differences beyond the noise,
// or says that there are none.
func Changed(all []Change) string {
	var parts []string
	few := 0
	for _, c := range all {
		switch {
		case c.Outcome == TooFew:
			few++
		case c.Outcome == Different:
			parts = append(parts, c.text())
		}
	}
	switch {
	case len(all) == 0:
		return "The baseline has no engine and load in common with this comparison."
	case len(parts) > 0:
		return strings.Join(shorten(parts), "; ") + "; otherwise no change beyond noise."
	case few == len(all):
		return "There are too few rounds to distinguish a change from noise."
	}
	return fmt.Sprintf("No change beyond noise in %s. A change of %s times would have been detected in most of them.", english.Plural(len(all), "figure", ""), figure.Times(detectable(all)))
}

// detectable returns the size of a change that would have been detected in half of the
// figures.
func detectable(all []Change) float64 {
	var least []float64
	for _, c := range all {
		if c.Outcome != TooFew {
			least = append(least, max(c.Better.High/c.Better.Times, differenceMin))
		}
	}
	slices.Sort(least)
	return least[len(least)/2]
}

func (c Change) text() string {
	r, word := c.Better, "better"
	if r.Times < 1 {
		r, word = r.Inverse(), "worse"
	}
	return fmt.Sprintf("%s at %s: %s %s times %s (%s)", c.Engine, c.At, c.What, figure.Times(r.Times), word, r.Interval())
}

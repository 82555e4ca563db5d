package report

import (
	"cmp"
	"maps"
	"slices"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/internal/lab/figure"
)

// table is a table of the page. The first column says what was measured, such as the load, and
// the second names the engine. Neighbouring rows with the same first column form a group.
type table struct {
	Head []string
	Rows []row
}

type row struct {
	// Group is shown only in the first row of a group, in a cell that spans Span rows.
	Group string
	Span  int
	// Color is the engine's colour in the charts.
	Color  int
	Engine string
	// Part, if set, names a part of the engine's row above, and is shown instead of Engine.
	Part  string
	Wrong bool
	Cells []string
	// Shares are shown in separate rows below this row.
	Shares []compare.Share
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// engine returns an engine's position among the contestants.
func (p *page) engine(name string) int {
	return slices.IndexFunc(p.Engines, func(e compare.Engine) bool { return e.Name == name })
}

// sorted returns the loads with a fixed rate if open is true, and otherwise those in which
// each client waits for its answer. They are sorted by load and then by engine.
func (p *page) sorted(open bool) []compare.Load {
	out := slices.DeleteFunc(slices.Clone(p.Loads), func(l compare.Load) bool { return (l.Rate > 0) != open })
	slices.SortStableFunc(out, func(a, b compare.Load) int {
		return cmp.Or(cmp.Compare(a.Rate, b.Rate), cmp.Compare(a.Clients, b.Clients), cmp.Compare(p.engine(a.Engine), p.engine(b.Engine)))
	})
	return out
}

func (p *page) row(group, engine string, cells ...string) row {
	return row{Group: group, Color: int(engineInk(max(p.engine(engine), 0))), Engine: engine, Wrong: p.wrong[engine], Cells: cells}
}

// grouped sets the span of each group's first cell.
func (t *table) grouped() *table {
	for i := 0; i < len(t.Rows); {
		j, span := i, 0
		for ; j < len(t.Rows) && t.Rows[j].Group == t.Rows[i].Group; j++ {
			span += 1 + len(t.Rows[j].Shares)
		}
		t.Rows[i].Span = span
		i = j
	}
	return t
}

// tableOf returns the table of a finding, or nil.
func (p *page) tableOf(f compare.Finding) *table {
	if len(f.Rows) == 0 {
		return nil
	}
	t := &table{}
	for _, name := range f.Head {
		t.Head = append(t.Head, p.Unbroken(name))
	}
	for _, cells := range f.Rows {
		if f.Head[1] == "" {
			t.Rows = append(t.Rows, p.row(cells[0], cells[1], cells[2:]...))
		} else {
			t.Rows = append(t.Rows, row{Part: cells[0], Cells: cells[1:]})
		}
	}
	if f.Head[1] == "" {
		return t.grouped()
	}
	return t
}

// Of returns the heading of a row's nth cell, which narrow pages show beside each cell.
func (t *table) Of(n int) string {
	names := 1 // number of headings before the heading of Cells[0]
	if t.Head[1] == "" {
		names = 2
	}
	return t.Head[names+n]
}

// Wide returns the number of columns besides the group.
func (r row) Wide() int { return 1 + len(r.Cells) }

func (p *page) loadTable(open bool) *table {
	share, of := "of the highest", p.ofBest
	if open {
		share, of = "of the rate", ofRate
	}
	t := &table{Head: []string{"", "", "ops/s", "range of the rounds", share, "p50", "p99", "p99.9", "longest", "errors"}}
	for _, l := range p.sorted(open) {
		typical := func(f func(compare.Round) float64) string {
			return figure.Micros(compare.Typical(l.Believed(f)))
		}
		perSecond := l.Believed(func(r compare.Round) float64 { return r.PerSecond })
		if len(perSecond) == 0 {
			t.Rows = append(t.Rows, p.row(l.At(), l.Engine, "no valid round"))
			continue
		}
		longest := slices.Max(l.Believed(func(r compare.Round) float64 { return r.Latency.MaxUS }))
		t.Rows = append(t.Rows, p.row(l.At(), l.Engine,
			figure.Short(compare.Typical(perSecond)), spread(perSecond), of(l),
			typical(func(r compare.Round) float64 { return r.Latency.P50us }),
			typical(func(r compare.Round) float64 { return r.Latency.P99us }),
			typical(func(r compare.Round) float64 { return r.Latency.P999us }),
			figure.Micros(longest), failed(l)))
		t.Rows[len(t.Rows)-1].Shares = l.Shares()
	}
	return t.grouped()
}

// ofBest returns a load's throughput relative to the fastest engine without wrong answers,
// and says if the noise could explain the difference.
func (p *page) ofBest(l compare.Load) string {
	perSecond := func(r compare.Round) float64 { return r.PerSecond }
	best := l
	for _, o := range p.Loads {
		if o.Clients == l.Clients && o.Rate == l.Rate && !p.wrong[o.Engine] &&
			(p.wrong[best.Engine] || compare.Typical(o.Believed(perSecond)) > compare.Typical(best.Believed(perSecond))) {
			best = o
		}
	}
	switch {
	case p.wrong[l.Engine]:
		return ""
	case best.Engine == l.Engine:
		return "100 %"
	}
	r := compare.RatioOf(l.Believed(perSecond), best.Believed(perSecond))
	if r.Outcome() == compare.Different {
		return figure.Percent(r.Times)
	}
	return figure.Percent(r.Times) + ", unclear"
}

// ofRate returns the share of the offered rate that was reached.
func ofRate(l compare.Load) string {
	return figure.Percent(compare.Typical(l.Believed(l.Reached)))
}

// spread returns the lowest and the highest figure of the rounds.
func spread(rounds []float64) string {
	if len(rounds) < 2 {
		return ""
	}
	return between(figure.Short(slices.Min(rounds)), figure.Short(slices.Max(rounds)))
}

// between returns a range, or one figure if its ends look the same.
func between(low, high string) string {
	if low == high {
		return low
	}
	return low + " to " + high
}

func failed(l compare.Load) string {
	n := int64(0)
	for _, r := range l.Rounds {
		for _, count := range r.Errors {
			n += count
		}
	}
	return figure.Whole(n)
}

func (p *page) faultTable(name string) *table {
	t := &table{Head: []string{"", "next write after", "shortest to longest", "lowest throughput in any round", "below 90 % for", "errors", "retries"}}
	if (compare.Fault{Name: name}).IsSummed() {
		t.Head[1] = "without writes for"
	}
	for _, e := range p.Engines {
		for _, f := range p.Faults {
			if f.Engine != e.Name || f.Name != name || len(f.Rounds) == 0 {
				continue
			}
			seconds, _ := f.Outage()
			span := ""
			if len(seconds) > 0 {
				span = between(figure.Seconds(slices.Min(seconds)), figure.Seconds(slices.Max(seconds)))
			}
			var dips []float64
			errors, retries := int64(0), int64(0)
			for _, r := range f.Rounds {
				dips, retries = append(dips, r.DipS), retries+r.Retries
				for _, n := range r.Errors {
					errors += n
				}
			}
			t.Rows = append(t.Rows, p.row("", e.Name, f.Pause(), span, figure.Percent(slices.Min(f.Kept())),
				figure.Seconds(compare.Typical(dips)), figure.Whole(errors), figure.Whole(retries)))
			t.Rows[len(t.Rows)-1].Shares = f.Shares()
		}
	}
	return t
}

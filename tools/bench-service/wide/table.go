//go:build linux

package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
)

const (
	// sizeFactor is how much larger the second input is.
	sizeFactor = 10
	// growthMax leaves room for sorting, caches and noise. A figure that grows more grows faster than its input.
	growthMax = 2 * sizeFactor
)

// A row is one feature through one interface. Its figures are for the small and the large input, and lower ones are better.
type row struct {
	feature, via, unit string
	reference          string
	ours, theirs       []float64
}

func (r *row) ratio() float64  { return r.ours[1] / r.theirs[1] }
func (r *row) growth() float64 { return r.ours[1] / r.ours[0] }

type table struct{ rows []*row }

// add must get the figures for the small input first.
func (t *table) add(what row, ours, theirs float64) {
	i := slices.IndexFunc(t.rows, func(r *row) bool { return r.feature == what.feature && r.via == what.via })
	if i < 0 {
		i, t.rows = len(t.rows), append(t.rows, &what)
	}
	r := t.rows[i]
	r.ours, r.theirs = append(r.ours, ours), append(r.theirs, theirs)
}

// print leaves out the rows that an error has cut short.
func (t *table) print(w io.Writer) {
	rows := slices.DeleteFunc(slices.Clone(t.rows), func(r *row) bool { return len(r.ours) < 2 })
	if len(rows) == 0 {
		return
	}
	fmt.Fprintln(w, "| Feature | Through | Small | Large | Reference | Its large | Ratio |\n|---|---|---|---|---|---|---|")
	for _, r := range rows {
		fmt.Fprintf(w, "| %s | %s | %.3g | %.3g %s | %s | %.3g %s | %.2f |\n",
			r.feature, r.via, r.ours[0], r.ours[1], r.unit, r.reference, r.theirs[1], r.unit, r.ratio())
	}
	fmt.Fprintln(w)
	slices.SortStableFunc(rows, func(a, b *row) int { return cmp.Compare(b.ratio(), a.ratio()) })
	for i, r := range rows {
		if i < 3 {
			fmt.Fprintf(w, "among the worst: %s through %s, %.1f times %s\n", r.feature, r.via, r.ratio(), r.reference)
		}
		if r.growth() > growthMax {
			fmt.Fprintf(w, "grows faster than its input: %s through %s, %.0f times\n", r.feature, r.via, r.growth())
		}
	}
}

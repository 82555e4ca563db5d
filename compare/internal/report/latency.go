package report

import (
	"html/template"
	"math"
	"slices"

	"github.com/HdrHistogram/hdrhistogram-go"
	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"

	"github.com/diarchy/diarchy/compare"
)

// nines returns the position of a share of operations on an axis that gives each further
// nine the same width: 0.9 is at 1, 0.99 at 2.
func nines(share float64) float64 { return -math.Log10(1 - share) }

var percentiles = []struct {
	percent float64
	label   string
}{{50, "50 %"}, {90, "90 %"}, {99, "99 %"}, {99.9, "99.9 %"}, {99.99, "99.99 %"}}

// lowest is the start of the axis, as a result of nines. The axis leaves out the fastest 11 %
// of the operations, because they say little and would take space.
const lowest = 0.05

// distribution returns the typical latency in ms for each share of the operations, as the tables do for their percentiles.
// It includes a share only if at least ten operations were slower in each round.
func distribution(l compare.Load) (out plotter.XYs) {
	var rounds []*hdrhistogram.Histogram
	fewest := math.Inf(1)
	for _, r := range l.Rounds {
		if h, err := compare.HistogramOf(r.Latency); err == nil && h != nil && r.Problem == "" {
			rounds, fewest = append(rounds, h), min(fewest, float64(h.TotalCount()))
		}
	}
	for x := lowest; x <= 4.001 && math.Pow(10, -x)*fewest >= 10; x += 0.05 {
		var us []float64
		for _, h := range rounds {
			us = append(us, float64(h.ValueAtPercentile(100*(1-math.Pow(10, -x)))))
		}
		if ms := compare.Typical(us) / 1000; ms > 0 {
			out = append(out, plotter.XY{X: x, Y: ms})
		}
	}
	if len(out) > 1 {
		return out
	}
	return fewPercentiles(l)
}

// fewPercentiles returns three percentiles, for loads without a histogram.
func fewPercentiles(l compare.Load) plotter.XYs {
	var out plotter.XYs
	for _, p := range []struct {
		share float64
		of    func(compare.Round) float64
	}{
		{0.5, func(r compare.Round) float64 { return r.Latency.P50us }},
		{0.9, func(r compare.Round) float64 { return r.Latency.P90us }},
		{0.99, func(r compare.Round) float64 { return r.Latency.P99us }},
	} {
		if us := compare.Typical(l.Believed(p.of)); us > 0 {
			out = append(out, plotter.XY{X: nines(p.share), Y: us / 1000})
		}
	}
	return out
}

// distributions draws the latencies under one load, with a line for each engine. The
// vertical axis runs from low to high, which the caller chooses so that charts side by
// side have the same axis.
func (p *page) distributions(width vg.Length, at string, lines []plotter.XYs, low, high float64, says string) template.HTML {
	plt := newPlot("share of operations with at most this latency")
	ends := names{away: vg.Point{X: 6}}
	end := math.Inf(1) // all lines end where the shortest one ends
	for _, points := range lines {
		if n := len(points); n > 1 {
			end = min(end, points[n-1].X)
		}
	}
	for i, e := range p.Engines {
		if points := lines[i]; len(points) > 1 {
			points = slices.DeleteFunc(points, func(pt plotter.XY) bool { return pt.X > end+0.001 })
			line := &plotter.Line{XYs: points, LineStyle: draw.LineStyle{Color: engineInk(i), Width: 2}}
			if p.wrong[e.Name] {
				line.Dashes = []vg.Length{2, 4}
			}
			plt.Add(line)
			ends.all = append(ends.all, name{points[len(points)-1], p.marked(e.Name), engineInk(i)})
		}
	}
	if len(ends.all) == 0 {
		return ""
	}
	plt.Add(ends)
	var ticks plot.ConstantTicks
	for _, t := range percentiles {
		ticks = append(ticks, plot.Tick{Value: nines(t.percent / 100), Label: t.label})
	}
	plt.X.Min, plt.X.Tick.Marker = lowest, ticks
	height := min(width*0.75, 300)
	logAxis(&plt.Y, low, high, int(height/28))
	return renderPanels(width, says, panel{Plot: plt, title: at, ink: inkText, note: "latency in ms", height: height})
}

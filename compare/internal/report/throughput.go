package report

import (
	"cmp"
	"html/template"
	"math"
	"slices"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/internal/lab/figure"
	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
)

// point is one load in the chart of throughput against latency.
type point struct {
	// x is the throughput or, for an open loop, the offered rate.
	x, p50ms, p99ms float64
	at, label       string
	// missed is true if the offered rate was not reached.
	missed bool
}

// curve returns an engine's points, sorted by load.
func (p *page) curve(engine string, open bool) []point {
	var loads []compare.Load
	for _, l := range p.Loads {
		if l.Engine == engine && (l.Rate > 0) == open {
			loads = append(loads, l)
		}
	}
	slices.SortFunc(loads, func(a, b compare.Load) int {
		return cmp.Or(cmp.Compare(a.Rate, b.Rate), cmp.Compare(a.Clients, b.Clients))
	})
	var out []point
	for _, l := range loads {
		pt := point{
			at:     l.At(),
			x:      compare.Typical(l.Believed(func(r compare.Round) float64 { return r.PerSecond })),
			p50ms:  compare.Typical(l.Believed(func(r compare.Round) float64 { return r.Latency.P50us })) / 1000,
			p99ms:  compare.Typical(l.Believed(func(r compare.Round) float64 { return r.Latency.P99us })) / 1000,
			missed: open && !l.KeptRate(),
		}
		if open {
			pt.x = l.Rate
		} else {
			pt.label = figure.Whole(int64(l.Clients))
		}
		if pt.x > 0 && pt.p50ms > 0 && pt.p99ms >= pt.p50ms {
			out = append(out, pt)
		}
	}
	return out
}

// curves draws latency against throughput, with one line for each engine.
func (p *page) curves(width vg.Length, open bool, says string) template.HTML {
	plt := newPlot("operations a second")
	if open {
		plt.X.Label.Text = "operations a second offered"
	}
	lowX, highX, lowY, highY := math.Inf(1), 0.0, math.Inf(1), 0.0
	ends := names{away: vg.Point{Y: 4}}
	if open {
		ends.away = vg.Point{X: 8 + 2.5*vg.Length(len(p.Engines))}
	}
	for i, e := range p.Engines {
		points := p.curve(e.Name, open)
		if len(points) == 0 {
			continue
		}
		if width > 500 && !open { // wide enough to show the unit
			points[0].label = points[0].at
		}
		for _, pt := range points {
			if pt.label != "" {
				ends.points = append(ends.points, name{XY: plotter.XY{X: pt.x, Y: pt.p50ms}, text: pt.label})
			}
			lowX, highX = min(lowX, pt.x), max(highX, pt.x)
			lowY, highY = min(lowY, pt.p50ms), max(highY, pt.p99ms)
		}
		c := curve{points: points, ink: engineInk(i), shape: shapes[i%len(shapes)], wrong: p.wrong[e.Name]}
		if open { // move the curves apart, because all engines have the same x positions
			c.aside = 5 * (vg.Length(i) - vg.Length(len(p.Engines)-1)/2)
		}
		plt.Add(c)
		last := points[len(points)-1]
		end := name{plotter.XY{X: last.x, Y: last.p99ms}, p.marked(e.Name), engineInk(i)}
		if open {
			end.Y = last.p50ms
		}
		ends.all = append(ends.all, end)
	}
	if len(ends.all) == 0 {
		return ""
	}
	plt.Add(ends)
	height := min(max(width*0.62, 300), 400)
	logAxis(&plt.X, lowX, highX, int(width/60))
	logAxis(&plt.Y, lowY*0.75, highY, int(height/28)) // room for the label below the lowest point
	return renderPanels(width, says, panel{Plot: plt, note: "latency in ms: median, bar up to p99", height: height})
}

// curve draws points connected by a line, each with a bar up to its p99.
type curve struct {
	points []point
	ink    ink
	shape  draw.GlyphDrawer
	aside  vg.Length
	wrong  bool
}

func (l curve) Plot(c draw.Canvas, p *plot.Plot) {
	x, y := p.Transforms(&c)
	line := make([]vg.Point, len(l.points))
	for i, pt := range l.points {
		line[i] = vg.Point{X: x(pt.x) + l.aside, Y: y(pt.p50ms)}
		c.StrokeLine2(draw.LineStyle{Color: l.ink.shade(2), Width: 3}, line[i].X, line[i].Y, line[i].X, y(pt.p99ms))
	}
	style := draw.LineStyle{Color: l.ink, Width: 2}
	if l.wrong {
		style.Dashes = []vg.Length{2, 4}
	}
	c.StrokeLines(style, line)
	for i, pt := range l.points {
		c.DrawGlyphNoClip(draw.GlyphStyle{Color: inkPaper, Radius: 6, Shape: l.shape}, line[i])
		c.DrawGlyphNoClip(draw.GlyphStyle{Color: l.ink, Radius: 4.5, Shape: l.shape}, line[i])
		if pt.missed {
			c.DrawGlyphNoClip(draw.GlyphStyle{Color: inkPaper, Radius: 2.8, Shape: l.shape}, line[i])
		}
	}
}

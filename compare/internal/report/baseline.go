package report

import (
	"html/template"
	"math"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/internal/lab/figure"
)

// compareWith adds a section about the changes since a baseline. It is the page's first
// section.
func (p *page) compareWith(old *compare.Result, caution string) {
	changes := compare.Changes(old, p.Result)
	says := compare.Changed(changes)
	s := section{ID: "baseline", Title: "Since the baseline", Says: says,
		Note: "Right of the line is better than the baseline, for every figure. A bar that touches the line means no change. " + caution}
	if len(changes) > 0 {
		s.Pictures = append(s.Pictures, wideAndNarrow(func(w vg.Length) template.HTML { return p.changes(w, changes, says) }))
	}
	p.Sections = append(p.Sections, s)
}

const changeRow = 19

// changed draws the changes as points on a scale of ratios, each with its confidence interval.
type changed struct {
	*page
	all   []compare.Change
	names vg.Length
}

func (d changed) label(c compare.Change) string { return c.At + ", " + c.What }

func (d changed) Plot(c draw.Canvas, p *plot.Plot) {
	x, _ := p.Transforms(&c)
	inside := func(r float64) vg.Length { return x(min(max(r, p.X.Min), p.X.Max)) }
	c.StrokeLine2(draw.LineStyle{Color: inkQuiet, Width: 1}, x(1), c.Min.Y, x(1), c.Max.Y)
	for i, change := range d.all {
		k := engineInk(d.engine(change.Engine))
		mid := c.Max.Y - changeRow*(vg.Length(i)+0.5)
		if i == 0 || d.all[i-1].Engine != change.Engine {
			c.FillText(words(k, small, true, draw.XLeft, draw.YCenter), vg.Point{X: c.Min.X - d.names, Y: mid}, change.Engine)
		}
		clear := change.Outcome == compare.Different
		style, line := words(inkQuiet, small, false, draw.XRight, draw.YCenter), k.shade(2)
		if clear {
			style, line = words(inkText, small, true, draw.XRight, draw.YCenter), k
		}
		c.FillText(style, vg.Point{X: c.Min.X - 12, Y: mid}, d.label(change))
		if !(change.Better.Times > 0) || math.IsInf(change.Better.Times, 0) {
			continue // one of the results lacks the figure
		}
		if change.Outcome != compare.TooFew {
			c.StrokeLine2(draw.LineStyle{Color: line, Width: 2.5}, inside(change.Better.Low), mid, inside(change.Better.High), mid)
		}
		at := vg.Point{X: inside(change.Better.Times), Y: mid}
		c.DrawGlyphNoClip(draw.GlyphStyle{Color: line, Radius: 4, Shape: draw.CircleGlyph{}}, at)
		if clear {
			c.FillText(words(inkText, small, true, draw.XCenter, draw.YBottom), at.Add(vg.Point{Y: 4}), figure.Times(change.Better.Times))
		}
	}
}

// GlyphBoxes reserves space for the names.
func (d changed) GlyphBoxes(*plot.Plot) []plot.GlyphBox {
	return []plot.GlyphBox{{Rectangle: vg.Rectangle{Min: vg.Point{X: -d.names}, Max: vg.Point{X: 0}}}}
}

func (p *page) changes(width vg.Length, all []compare.Change, says string) template.HTML {
	plt := newPlot("times as good as the baseline")
	plt.HideY()
	d := changed{page: p, all: all}
	engines, reach := vg.Length(0), 1.1
	for _, c := range all {
		engines = max(engines, words(inkText, small, true, draw.XLeft, draw.YCenter).Width(c.Engine)+16)
		d.names = max(d.names, words(inkText, small, true, draw.XLeft, draw.YCenter).Width(d.label(c))+12)
		for _, r := range []float64{c.Better.Low, c.Better.Times, c.Better.High} {
			if r > 0 && !math.IsInf(r, 0) {
				reach = max(reach, r, 1/r)
			}
		}
	}
	d.names += engines
	reach = min(reach*1.03, 5)
	plt.X.Min, plt.X.Max, plt.Y.Min, plt.Y.Max = 1/reach, reach, 0, 1
	plt.X.Scale, plt.X.Tick.Marker = plot.LogScale{}, ratioTicks{}
	plt.Add(d)
	return renderPanels(width, says, panel{Plot: plt, height: 36 + changeRow*vg.Length(len(all))})
}

// ratioTicks places ticks at round ratios around 1.
type ratioTicks struct{}

func (ratioTicks) Ticks(low, high float64) []plot.Tick {
	values := []float64{0.2, 0.5, 1, 2, 5}
	if high < 1.35 {
		values = []float64{0.8, 0.9, 1, 1.1, 1.25}
	} else if high < 2.2 {
		values = []float64{0.5, 0.7, 1, 1.4, 2}
	}
	var out []plot.Tick
	for _, v := range values {
		if v >= low && v <= high {
			out = append(out, plot.Tick{Value: v, Label: plain(v)})
		}
	}
	return out
}

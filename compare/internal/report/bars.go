package report

import (
	"html/template"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"

	"github.com/diarchy/diarchy/compare"
)

// bar is a row of a bar chart: a name, the parts of the bar, and the total as text.
type bar struct {
	name  string
	ink   ink
	parts []float64
	value string
	wrong bool // drawn only as an outline, so that it does not look like a good result
}

func (b bar) whole() float64 {
	sum := 0.0
	for _, part := range b.parts {
		sum += part
	}
	return sum
}

// typicalParts returns the parts of a bar from those of each round. They add up to the typical sum, which the tables
// and sentences have. The typical values of the parts would not.
func typicalParts(rounds [][]float64) (parts []float64) {
	var sums []float64
	for _, r := range rounds {
		sums = append(sums, bar{parts: r}.whole())
		if parts == nil {
			parts = make([]float64, len(r))
		}
		for i, x := range r {
			parts[i] += x
		}
	}
	if all := (bar{parts: parts}).whole(); all > 0 {
		for i := range parts {
			parts[i] *= compare.Typical(sums) / all
		}
	}
	return parts
}

const (
	barHeight = 14
	barRow    = 23
)

// bars draws rows from the top, with names on the left and values on the right.
type bars struct {
	rows  []bar
	names vg.Length // width of the longest name
}

func (b bars) valueStyle() draw.TextStyle {
	return words(inkText, normal, false, draw.XLeft, draw.YCenter)
}

func (b bars) Plot(c draw.Canvas, p *plot.Plot) {
	x, _ := p.Transforms(&c)
	for i, r := range b.rows {
		mid := c.Max.Y - barRow*(vg.Length(i)+0.5)
		c.FillText(words(r.ink, normal, true, draw.XLeft, draw.YCenter), vg.Point{X: c.Min.X - b.names, Y: mid + 1.5}, r.name)
		at := 0.0
		for j, part := range r.parts {
			from, to := x(at), x(at+part)
			if j > 0 && to-from > 1 {
				from++ // a thin gap between parts
			}
			box := []vg.Point{{X: from, Y: mid - barHeight/2}, {X: to, Y: mid - barHeight/2}, {X: to, Y: mid + barHeight/2}, {X: from, Y: mid + barHeight/2}}
			if r.wrong {
				c.StrokeLines(draw.LineStyle{Color: r.ink, Width: 1, Dashes: []vg.Length{2, 2}}, append(box, box[0]))
			} else {
				c.FillPolygon(r.ink.shade(j), box)
			}
			at += part
		}
		c.FillText(b.valueStyle(), vg.Point{X: x(at) + 6, Y: mid + 1.5}, r.value)
	}
}

// GlyphBoxes reserves space for the values.
func (b bars) GlyphBoxes(p *plot.Plot) []plot.GlyphBox {
	var out []plot.GlyphBox
	for _, r := range b.rows {
		box := b.valueStyle().Rectangle(r.value).Add(vg.Point{X: 8})
		box.Min.Y, box.Max.Y = 0, 0
		out = append(out, plot.GlyphBox{X: p.X.Norm(r.whole()), Rectangle: box})
	}
	return append(out, plot.GlyphBox{Rectangle: vg.Rectangle{Min: vg.Point{X: -b.names}, Max: vg.Point{X: 0}}})
}

func barPicture(width vg.Length, title, note, says string, rows []bar) template.HTML {
	plt := newPlot("")
	plt.HideAxes()
	plt.X.Min, plt.X.Max, plt.Y.Min, plt.Y.Max = 0, 0, 0, 1
	b := bars{rows: rows}
	for _, r := range rows {
		plt.X.Max = max(plt.X.Max, r.whole())
		b.names = max(b.names, words(r.ink, normal, true, draw.XLeft, draw.YCenter).Width(r.name)+10)
	}
	if plt.X.Max == 0 {
		return ""
	}
	plt.Add(b)
	return renderPanels(width, says, panel{Plot: plt, title: title, note: note, ink: inkText, height: headerHeight + 4 + barRow*vg.Length(len(rows))})
}

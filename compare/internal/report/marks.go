package report

import (
	"cmp"
	"math"
	"slices"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
)

// shapes distinguish engines without relying on colour.
var shapes = []draw.GlyphDrawer{draw.CircleGlyph{}, square{}, draw.PyramidGlyph{}, diamond{}, draw.CircleGlyph{}, square{}, draw.PyramidGlyph{}, diamond{}}

type square struct{}

func (square) DrawGlyph(c *draw.Canvas, s draw.GlyphStyle, at vg.Point) {
	r := s.Radius * 0.9
	c.FillPolygon(s.Color, []vg.Point{{X: at.X - r, Y: at.Y - r}, {X: at.X + r, Y: at.Y - r}, {X: at.X + r, Y: at.Y + r}, {X: at.X - r, Y: at.Y + r}})
}

type diamond struct{}

func (diamond) DrawGlyph(c *draw.Canvas, s draw.GlyphStyle, at vg.Point) {
	r := s.Radius * 1.25
	c.FillPolygon(s.Color, []vg.Point{{X: at.X - r, Y: at.Y}, {X: at.X, Y: at.Y - r}, {X: at.X + r, Y: at.Y}, {X: at.X, Y: at.Y + r}})
}

// name is a text beside a point.
type name struct {
	plotter.XY
	text string
	ink  ink
}

// names has the labels of lines. Each label is at the end of its line, to the right or
// above. Labels that would overlap are moved apart.
type names struct {
	all  []name
	away vg.Point // offset from the line's end: right or up
	// points are labels of single points. One that finds no free place is left out.
	points []name
}

func (n names) style(k ink) text.Style {
	if n.away.Y > 0 {
		return words(k, normal, true, draw.XCenter, draw.YBottom)
	}
	return words(k, normal, true, draw.XLeft, draw.YCenter)
}

func (n names) Plot(c draw.Canvas, p *plot.Plot) {
	x, y := p.Transforms(&c)
	type placed struct {
		name
		at    vg.Point
		width vg.Length
	}
	all := make([]placed, len(n.all))
	for i, e := range n.all {
		all[i] = placed{e, vg.Point{X: x(e.X), Y: y(e.Y)}.Add(n.away), n.style(e.ink).Width(e.text)}
	}
	slices.SortFunc(all, func(a, b placed) int { return cmp.Compare(a.at.Y, b.at.Y) })
	const apart = normal * 1.15
	for range 50 { // a pass moves two overlapping names apart, each by half of the missing distance
		for i := range all {
			for k := range i {
				a, b := &all[k], &all[i]
				beside := math.Abs(float64(a.at.X-b.at.X)) < float64(max(a.width, b.width)+4)
				if lack := apart - (b.at.Y - a.at.Y); lack > 0 && beside {
					a.at.Y, b.at.Y = a.at.Y-lack/2, b.at.Y+lack/2
				}
			}
		}
	}
	var taken []vg.Rectangle
	for _, e := range all {
		c.FillText(n.style(e.ink), e.at, e.text)
		taken = append(taken, n.style(e.ink).Rectangle(e.text).Add(e.at))
	}
	for _, e := range n.points {
		taken = append(taken, vg.Rectangle{Min: vg.Point{X: -5, Y: -5}, Max: vg.Point{X: 5, Y: 5}}.Add(vg.Point{X: x(e.X), Y: y(e.Y)}))
	}
	for _, e := range n.points {
		taken = append(taken, label(c, vg.Point{X: x(e.X), Y: y(e.Y)}, e.text, taken)...)
	}
}

// label writes a text below or beside a point, where it overlaps nothing that is taken. It returns the text's box, or
// none if there is no such place.
func label(c draw.Canvas, at vg.Point, what string, taken []vg.Rectangle) []vg.Rectangle {
	for _, try := range []struct {
		away vg.Point
		x    text.XAlignment
		y    text.YAlignment
	}{{vg.Point{X: 3, Y: -6}, draw.XLeft, draw.YTop}, {vg.Point{Y: -7}, draw.XCenter, draw.YTop}, {vg.Point{X: -8}, draw.XRight, draw.YCenter}} {
		style := words(inkQuiet, small, false, try.x, try.y)
		box := style.Rectangle(what).Add(at.Add(try.away))
		if c.Contains(box.Min) && c.Contains(box.Max) && !slices.ContainsFunc(taken, func(o vg.Rectangle) bool { return overlap(box, o) }) {
			c.FillText(style, at.Add(try.away), what)
			return []vg.Rectangle{box}
		}
	}
	return nil
}

func overlap(a, b vg.Rectangle) bool {
	return a.Min.X < b.Max.X && b.Min.X < a.Max.X && a.Min.Y < b.Max.Y && b.Min.Y < a.Max.Y
}

// GlyphBoxes reserves space for the names.
func (n names) GlyphBoxes(p *plot.Plot) []plot.GlyphBox {
	var out []plot.GlyphBox
	for _, e := range n.all {
		box := n.style(e.ink).Rectangle(e.text).Add(n.away)
		if n.away.Y == 0 {
			box.Min.Y, box.Max.Y = 0, 0
		}
		out = append(out, plot.GlyphBox{X: p.X.Norm(e.X), Y: p.Y.Norm(e.Y), Rectangle: box})
	}
	return out
}

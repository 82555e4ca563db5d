package report

import (
	"bytes"
	"fmt"
	"html"
	"html/template"
	"image/color"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"

	"github.com/diarchy/diarchy/internal/lab/figure"
)

// ink is a colour, named by its purpose. The charts contain only the names of style sheet
// variables, so the style sheet chooses the actual colours for light and dark mode.
type ink uint16

const (
	inkText ink = iota
	inkQuiet
	inkGrid
	inkGap
	inkPaper
	// inkEngine is the first of eight engine colours. The high byte is the shade, 0 for
	// full colour.
	inkEngine ink = 0x10
)

func engineInk(n int) ink { return inkEngine + ink(n%engineInks) }

const engineInks = 8

// shade returns a paler variant of the colour; each step is paler.
func (k ink) shade(step int) ink { return k + ink(step)<<8 }

// RGBA encodes the ink as a unique colour, which inkName later replaces by a variable.
func (k ink) RGBA() (r, g, b, a uint32) {
	return color.RGBA{R: uint8(k >> 8), G: uint8(k), B: 0xd1, A: 0xff}.RGBA()
}

var inkMark = regexp.MustCompile(`#([0-9A-F]{2})([0-9A-F]{2})D1\b`)

func inkName(mark string) string {
	k, _ := strconv.ParseUint(mark[1:5], 16, 16)
	name := "var(--ink" + strconv.Itoa(int(k&0xff)) + ")"
	if step := k >> 8; step > 0 {
		return fmt.Sprintf("color-mix(in srgb,%s %d%%,var(--paper))", name, 100-26*step)
	}
	return name
}

const (
	small  = vg.Length(11)
	normal = vg.Length(12)
)

// words returns a text style. Text is measured in Liberation Sans, although the style sheet uses
// Arial or Helvetica: the letters of all three have the same widths.
func words(k ink, size vg.Length, bold bool, x text.XAlignment, y text.YAlignment) text.Style {
	f := font.Font{Typeface: "Liberation", Variant: "Sans", Size: size}
	if bold {
		f.Weight = 3 // the value of WeightBold in golang.org/x/image/font
	}
	return text.Style{Color: k, Font: f, XAlign: x, YAlign: y, Handler: plot.DefaultTextHandler}
}

// newPlot returns a plot in the report's style: a line at the bottom, thin grid lines and
// grey numbers, without a frame.
func newPlot(xTitle string) *plot.Plot {
	p := plot.New()
	p.BackgroundColor = nil
	p.X.Label.Text = xTitle
	p.X.Label.TextStyle = words(inkQuiet, small, false, draw.XCenter, draw.YBottom)
	p.X.Label.Padding = 3
	p.X.Tick.Label = words(inkQuiet, small, false, draw.XCenter, draw.YTop)
	p.Y.Tick.Label = words(inkQuiet, small, false, draw.XRight, draw.YCenter)
	p.X.LineStyle = draw.LineStyle{Color: inkQuiet, Width: 0.75}
	p.X.Tick.LineStyle, p.X.Tick.Length = p.X.LineStyle, 4
	p.Y.LineStyle.Width, p.Y.Tick.LineStyle.Width, p.Y.Tick.Length = 0, 0, 0
	p.X.Padding, p.Y.Padding = 0, 0
	grid := plotter.NewGrid()
	grid.Vertical.Color = nil
	grid.Horizontal = draw.LineStyle{Color: inkGrid, Width: 0.75}
	p.Add(grid)
	return p
}

// panel is a plot with its place in a chart.
type panel struct {
	*plot.Plot
	// title and note are written above the plot on the left, unit on the right.
	title, note, unit string
	ink               ink // colour of the title
	height            vg.Length
	above             vg.Length // extra space for labels, between the plot and the texts above it
}

// write draws the words above a panel.
func (p panel) write(c draw.Canvas) {
	at := vg.Point{X: c.Min.X, Y: c.Max.Y - 1}
	title := words(p.ink, normal, true, draw.XLeft, draw.YTop)
	unit := words(inkQuiet, small, false, draw.XRight, draw.YTop)
	note := shortenNote(p.note, c.Max.X-at.X-title.Width(p.title)-unit.Width(p.unit)-16)
	if p.title != "" {
		c.FillText(title, at, p.title)
		at.X += title.Width(p.title) + 7
	}
	c.FillText(words(inkQuiet, normal, false, draw.XLeft, draw.YTop), at, note)
	c.FillText(unit, vg.Point{X: c.Max.X, Y: at.Y}, p.unit)
}

// shortenNote removes clauses from the end of a note until it fits. The first clause always stays.
func shortenNote(note string, room vg.Length) string {
	for words(inkQuiet, normal, false, draw.XLeft, draw.YTop).Width(note) > room {
		end := strings.LastIndex(note, ", ")
		if end < 0 {
			break
		}
		note = note[:end]
	}
	return note
}

// headerHeight is the height of the words above a panel.
const headerHeight = 20

func (p panel) headerHeight() vg.Length {
	if p.title+p.note+p.unit == "" {
		return 4 + p.above
	}
	return headerHeight + p.above
}

// renderPanels stacks panels into one chart of the given width. The second argument is the text
// that screen readers read instead of the chart.
func renderPanels(width vg.Length, says string, panels ...panel) template.HTML {
	height := vg.Length(0)
	for _, p := range panels {
		height += p.height
	}
	canvas := vgsvg.New(width, height)
	all := draw.New(canvas)
	top := height
	for _, p := range panels {
		c := draw.Crop(all, 0, 0, top-p.height, top-height)
		p.write(c)
		p.Draw(draw.Crop(c, 0, -1, 1, -p.headerHeight()))
		top -= p.height
	}
	var b bytes.Buffer
	_, _ = canvas.WriteTo(&b) // cannot fail: it writes to memory
	svg := b.String()
	svg = svg[strings.Index(svg, "<svg"):]
	svg = svg[strings.Index(svg, ">")+1:]
	svg = inkMark.ReplaceAllStringFunc(svg, inkName)
	svg = plainFont.Replace(svg)
	svg = chartText.ReplaceAllStringFunc(svg, withMeasuredWidth)
	head := fmt.Sprintf(`<svg role="img" aria-label="%s" viewBox="0 0 %.0f %.0f" style="max-width:%.0fpx">`, html.EscapeString(says), width, height, width)
	return template.HTML(head + svg) //nolint:gosec // the canvas escapes the texts in svg, and EscapeString the label
}

// chartText matches a text as the canvas writes it. Its groups are x, y, the style before the font's size, that size, and the text.
var chartText = regexp.MustCompile(`<text x="([-\d.e]+)" y="([-\d.e]+)" transform="scale\(1, -1\)" style="([^"]*)font-size:(\d+)px[^>]*>([^<]*)`)

// widthOf measures a match of chartText.
func widthOf(match []string) vg.Length {
	size, _ := strconv.Atoi(match[4])
	return words(inkText, vg.Length(size), strings.Contains(match[3], "bold"), draw.XLeft, draw.YTop).Width(html.UnescapeString(match[5]))
}

// withMeasuredWidth makes a text as wide as the layout has assumed. A browser that lacks the page's fonts would take a
// wider one, and print neighbours over each other.
func withMeasuredWidth(text string) string {
	return strings.Replace(text, ">", fmt.Sprintf(` textLength="%.1f" lengthAdjust="spacingAndGlyphs">`, widthOf(chartText.FindStringSubmatch(text))), 1)
}

// plainFont removes font settings that the style sheet has, or that are the default.
var plainFont = strings.NewReplacer(
	"font-family:Liberation Sans;font-variant:normal;font-weight:normal;font-style:normal;", "",
	"font-family:Liberation Sans;font-variant:normal;font-weight:bold;font-style:normal;", "font-weight:bold;",
	"\n\tstyle", " style",
)

// logTicks places ticks at 1, 2 and 5 of each power of ten, or at fewer if there is no room.
type logTicks struct {
	room  int
	label func(float64) string
}

func (t logTicks) Ticks(low, high float64) []plot.Tick {
	var out []plot.Tick
	for _, steps := range [][]float64{{1, 2, 5}, {1, 3}, {1}} {
		out = out[:0]
		for power := math.Floor(math.Log10(low)); power <= math.Log10(high); power++ {
			for _, s := range steps {
				if v := s * math.Pow(10, power); v >= low*0.999 && v <= high*1.001 {
					out = append(out, plot.Tick{Value: v, Label: t.label(v)})
				}
			}
		}
		if len(out) <= t.room {
			break
		}
	}
	return out
}

// logAxis sets a logarithmic axis for the values from low to high. The limits of the axis are 1, 2
// or 5 times a power of ten. The last argument is the largest number of ticks.
func logAxis(a *plot.Axis, low, high float64, room int) {
	if !(low > 0) || !(high >= low) || math.IsInf(high, 0) {
		low, high = 1, 10
	}
	a.Min, a.Max = roundStep(low*0.97, math.Floor), roundStep(high*1.03, math.Ceil)
	a.Scale, a.Tick.Marker = plot.LogScale{}, logTicks{room, plain}
}

// roundStep rounds to 1, 2 or 5 times a power of ten. The second argument is math.Floor to round
// down, and math.Ceil to round up.
func roundStep(x float64, round func(float64) float64) float64 {
	power := math.Pow(10, math.Floor(math.Log10(x)))
	steps := []float64{1, 2, 5, 10}
	if round(0.5) == 0 {
		slices.Reverse(steps)
		for _, s := range steps {
			if s <= x/power*1.001 {
				return s * power
			}
		}
	}
	for _, s := range steps {
		if s >= x/power*0.999 {
			return s * power
		}
	}
	return 10 * power
}

// plain formats an axis's number without an exponent.
func plain(x float64) string {
	switch {
	case x == 0: // and -0
		return "0"
	case x >= 1000:
		return figure.Whole(int64(math.Round(x)))
	}
	return strings.Replace(strconv.FormatFloat(x, 'g', 6, 64), "-", "−", 1)
}

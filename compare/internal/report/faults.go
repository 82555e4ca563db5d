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

// typical returns the round to show: a round in which writes never resumed, if there is one.
// If writes resumed in all rounds, it returns the round whose time without writes is closest to
// the mean, because the text beside the chart gives the mean.
func typical(f compare.Fault) (out compare.FaultRound, ok bool) {
	seconds, never := f.Outage()
	mean, nearest := compare.Typical(seconds), math.Inf(1)
	for _, r := range f.Rounds {
		off := math.Abs(r.FirstWriteS - mean)
		if never > 0 {
			off = r.FirstWriteS
		}
		if off < nearest && len(r.Timeline) > 1 {
			out, nearest, ok = r, off, true
		}
	}
	return out, ok
}

// timeline draws one round: the throughput, the time without writes, and a vertical line with
// a label for each compare.Mark, such as the end of the fault.
type timeline struct {
	compare.FaultRound
	outageMinS float64
	ink        ink
	rows       []int // row of each mark's label, counted upwards from the plot
}

// perSecond returns the throughput within element i of the Timeline, in operations a second.
func (t timeline) perSecond(i int) float64 {
	j := min(i, len(t.Timeline)-2)
	took := t.Timeline[j+1].AtS - t.Timeline[j].AtS
	if took <= 0 {
		return 0
	}
	return float64(t.Timeline[i].Done) / took
}

func (t timeline) highest() float64 {
	out := 0.0
	for i := range t.Timeline {
		out = max(out, t.perSecond(i))
	}
	return out
}

// before returns the mean throughput before the fault.
func (t timeline) before() float64 {
	sum, n := 0.0, 0.0
	for i, tick := range t.Timeline {
		if tick.AtS < 0 {
			sum, n = sum+t.perSecond(i), n+1
		}
	}
	return sum / max(n, 1)
}

// gaps returns the times without writes that are long enough to count.
func (t timeline) gaps() []compare.Pause {
	switch {
	case t.FirstWriteS < 0:
		return []compare.Pause{{ToS: t.Timeline[len(t.Timeline)-1].AtS}}
	case t.FirstWriteS < t.outageMinS:
		return nil
	}
	return t.Gaps()
}

func (t timeline) Plot(c draw.Canvas, p *plot.Plot) {
	x, y := p.Transforms(&c)
	bands := func(k ink, all []compare.Pause) {
		for _, band := range all {
			from, to := x(band.FromS), x(band.ToS)
			c.FillPolygon(k, []vg.Point{{X: from, Y: c.Min.Y}, {X: to, Y: c.Min.Y}, {X: to, Y: c.Max.Y}, {X: from, Y: c.Max.Y}})
		}
	}
	bands(inkGrid, t.Stalls())
	bands(inkGap, t.gaps())
	line := make([]vg.Point, 0, len(t.Timeline))
	half := (t.Timeline[1].AtS - t.Timeline[0].AtS) / 2
	for i, tick := range t.Timeline {
		line = append(line, vg.Point{X: x(tick.AtS + half), Y: min(y(t.perSecond(i)), c.Max.Y)})
	}
	c.StrokeLines(draw.LineStyle{Color: t.ink, Width: 1.75}, line)
	t.marks(c, x)
}

const rowHeight = 13

var markStyle = words(inkText, small, false, draw.XLeft, draw.YBottom)

// markRows assigns a row to each mark's label, so that the labels do not overlap. It returns
// the height of all rows.
func (t *timeline) markRows(width vg.Length, x func(float64) vg.Length) vg.Length {
	t.rows = make([]int, len(t.Marks))
	highest := -1
	for i := len(t.Marks) - 1; i >= 0; i-- {
		end := markStart(t.Marks[i], width, x) + markStyle.Width(t.Marks[i].What) + 10
		for j := i + 1; j < len(t.Marks); j++ {
			if markStart(t.Marks[j], width, x) < end {
				t.rows[i] = max(t.rows[i], t.rows[j]+1)
			}
		}
		highest = max(highest, t.rows[i])
	}
	return vg.Length(highest+1) * rowHeight
}

// markStart returns where a mark's label starts: at the mark's line, or further left if the
// label would cross the right edge.
func markStart(m compare.Mark, right vg.Length, x func(float64) vg.Length) vg.Length {
	return min(x(m.AtS), right-markStyle.Width(m.What))
}

// marks draws the marks as lines, with their labels above the plot.
func (t timeline) marks(c draw.Canvas, x func(float64) vg.Length) {
	for i, m := range t.Marks {
		at := x(m.AtS)
		if !c.ContainsX(at) {
			continue
		}
		bottom := c.Max.Y + vg.Length(t.rows[i])*rowHeight
		c.StrokeLine2(draw.LineStyle{Color: inkText, Width: 0.75, Dashes: []vg.Length{3, 3}}, at, c.Min.Y, at, bottom)
		c.FillText(markStyle, vg.Point{X: markStart(m, c.Max.X, x), Y: bottom + 1}, m.What)
	}
}

// roomAbove limits the scale to this multiple of the throughput before the fault. When a
// fault ends, all waiting operations finish at once; a scale that includes that peak would
// flatten everything else.
const roomAbove = 1.5

// timelines draws all engines under one fault, one above the other, with the same scales.
func (p *page) timelines(width vg.Length, fault, says string) template.HTML {
	var lines []timeline
	var panels []panel
	from, to, top := math.Inf(1), math.Inf(-1), 0.0
	for i, e := range p.Engines {
		for _, f := range p.Faults {
			r, ok := typical(f)
			if f.Engine != e.Name || f.Name != fault || !ok {
				continue
			}
			t := timeline{FaultRound: r, outageMinS: p.Work.OutageMinS(), ink: engineInk(i)}
			lines = append(lines, t)
			from, to = min(from, r.Timeline[0].AtS), max(to, 2*r.Timeline[len(r.Timeline)-1].AtS-r.Timeline[len(r.Timeline)-2].AtS)
			top = max(top, min(t.highest(), roomAbove*t.before()))
			panels = append(panels, panel{title: p.marked(e.Name), ink: engineInk(i), note: gapWords(f, r), height: 126})
		}
	}
	if len(panels) == 0 || to <= from {
		return ""
	}
	const axis = 36 // about as wide as the numbers beside the plot
	x := func(s float64) vg.Length { return axis + (width-axis)*vg.Length((s-from)/(to-from)) }
	for i := range panels {
		last := i == len(panels)-1
		panels[i].above = lines[i].markRows(width, x)
		panels[i].height += panels[i].above
		plt := newPlot("")
		plt.X.Min, plt.X.Max, plt.Y.Min, plt.Y.Max = from, to, 0, max(top, 1)*1.05
		plt.X.Tick.Marker = evenTicks{int(width / 40), last}
		plt.Y.Tick.Marker = evenTicks{4, true}
		if last {
			plt.X.Label.Text = "seconds from the fault"
			panels[i].height += 16
		}
		plt.Add(lines[i])
		panels[i].Plot = plt
		if high := lines[i].highest(); high > plt.Y.Max {
			panels[i].note += ", then a peak of " + figure.Short(high) + " operations a second"
		}
	}
	panels[0].unit = "operations a second"
	return renderPanels(width, says, panels...)
}

// rateBefore returns the highest throughput with which a fault's charts begin.
func (p *page) rateBefore(fault string) (rate float64) {
	for _, f := range p.Faults {
		if r, ok := typical(f); ok && f.Name == fault {
			rate = max(rate, timeline{FaultRound: r}.before())
		}
	}
	return rate
}

// gapWords begins with the figure of the table, so that the two rank the engines alike.
func gapWords(f compare.Fault, r compare.FaultRound) string {
	if r.FirstWriteS < 0 {
		return "no write afterwards"
	}
	text := "next write after " + f.Pause()
	if r.PauseFromS > 0 || len(r.Pauses) > 0 {
		text = "no write for " + f.Pause()
	}
	if drawn := figure.Seconds(r.FirstWriteS); drawn != f.Pause() {
		text += ", in this round " + drawn
	}
	if n := len(r.Stalls()); n > 0 {
		text += ", " + counted(n, "stall")
	}
	return text
}

// evenTicks places ticks at round numbers and equal distances. most is the largest number of
// ticks.
type evenTicks struct {
	most   int
	labels bool
}

func (t evenTicks) Ticks(low, high float64) []plot.Tick {
	step := math.Pow(10, math.Floor(math.Log10((high-low)/float64(t.most))))
	for _, s := range []float64{1, 2, 5, 10} {
		if (high-low)/(step*s) <= float64(t.most) {
			step *= s
			break
		}
	}
	var out []plot.Tick
	for i := math.Ceil(low / step); i*step <= high*1.0001; i++ {
		label := " " // a tick without a number
		if t.labels {
			label = plain(i * step)
		}
		out = append(out, plot.Tick{Value: i * step, Label: label})
	}
	return out
}

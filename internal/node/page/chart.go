package page

import (
	"math"
	"strconv"
	"time"
)

// Charts use their own units, and the browser scales the charts to the page. Scaling would
// distort text, so labels are outside the charts.
const (
	chartWidth  = 600
	chartHeight = 100
	barWidth    = 1000
)

// axis is the scale shared by the charts of all groups, so that they can be compared.
type axis struct {
	from, to time.Time
	rate     float64 // throughput at the top of the chart
	low      int     // lowest latency: n stands for 10^n microseconds
	high     int     // highest latency, in the same form
}

func (a *axis) x(t time.Time) float64 {
	return max(0, min(1, float64(t.Sub(a.from))/float64(a.to.Sub(a.from)))) * chartWidth
}

// roundUp returns the next round number (1, 2, 3, 4, 6 or 8 times a power of ten), and never less
// than the second argument.
func roundUp(v, lowest float64) float64 {
	if v <= lowest {
		return lowest
	}
	base := math.Pow(10, math.Floor(math.Log10(v)))
	for _, f := range []float64{1, 2, 3, 4, 6, 8} {
		if v <= f*base {
			return f * base
		}
	}
	return 10 * base
}

// rates returns the commands per second between successive samples.
func rates(numbers []numberAt) (out []rateAt) {
	for i := 1; i < len(numbers); i++ {
		a, b := numbers[i-1], numbers[i]
		if d := b.at.Sub(a.at).Seconds(); d > 0 {
			out = append(out, rateAt{a.at, b.at, float64(b.number-a.number) / d})
		}
	}
	return out
}

type rateAt struct {
	from, to time.Time
	value    float64
}

// path builds the attribute "d" of an SVG path.
type path struct {
	b    []byte
	open bool
}

func (p *path) to(x, y float64) {
	command := byte('L')
	if !p.open {
		command = 'M'
	}
	p.open = true
	p.b = append(p.b, command)
	p.b = strconv.AppendFloat(p.b, x, 'f', 1, 64)
	p.b = append(p.b, ' ')
	p.b = strconv.AppendFloat(p.b, y, 'f', 1, 64)
}

func (p *path) String() string { return string(p.b) }

// rateLine draws the samples as steps, because a rate applies to its whole interval. It returns
// this line, and the area between the line and the bottom.
func (a *axis) rateLine(rs []rateAt) (line, area string) {
	if len(rs) == 0 {
		return "", ""
	}
	var p path
	for _, r := range rs {
		y := chartHeight * (1 - min(1, r.value/a.rate))
		p.to(a.x(r.from), y)
		p.to(a.x(r.to), y)
	}
	line = p.String()
	p.to(a.x(rs[len(rs)-1].to), chartHeight)
	p.to(a.x(rs[0].from), chartHeight)
	return line, p.String() + "Z"
}

// latencyGapMax is the longest time without a value that the latency line bridges. After a longer
// time, a new line begins.
const latencyGapMax = 4 * time.Second

func (a *axis) latencyLine(ds []latencyAt, of func(latencyAt) time.Duration) string {
	var p path
	for i, d := range ds {
		if i > 0 && d.at.Sub(ds[i-1].at) > latencyGapMax {
			p.open = false
		}
		if !p.open { // give a single value some width, so that it is visible
			p.to(a.x(d.at.Add(-pollEvery)), a.latencyY(of(d)))
		}
		p.to(a.x(d.at), a.latencyY(of(d)))
	}
	return p.String()
}

// latencyY uses a logarithmic scale, so that both a fast engine and a stall of a second
// are visible in one chart.
func (a *axis) latencyY(d time.Duration) float64 {
	v := math.Log10(max(1, float64(d)/float64(time.Microsecond)))
	return chartHeight * (1 - max(0, min(1, (v-float64(a.low))/float64(a.high-a.low))))
}

// span is one segment of a replica's log bar.
type span struct {
	Class    string
	X, Width float64
}

// bar divides a range of log positions into segments. Each segment ends at one of the
// marks.
func bar(from, to uint64, marks []mark) (out []span) {
	scale := float64(barWidth) / float64(max(1, to-min(to, from)))
	at := from
	for _, m := range marks {
		end := min(m.at, to)
		if end <= at {
			continue
		}
		out = append(out, span{m.class, math.Round(float64(at-from) * scale), max(1, math.Round(float64(end-at)*scale))})
		at = end
	}
	return out
}

type mark struct {
	class string
	at    uint64
}

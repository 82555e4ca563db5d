package diagram

import (
	"cmp"
	"fmt"
	"html"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Options may be empty.
type Options struct {
	// Time formats a step's time. The default is Duration.
	Time func(us float64) string
}

// Duration formats microseconds with about three digits.
func Duration(us float64) string {
	value, unit, digits := us/1e3, "\u00a0ms", 2
	if math.Abs(value) >= 1e4 {
		value, unit = value/1e3, "\u00a0s"
	}
	switch size := math.Abs(value); {
	case size >= 100 || size == 0:
		digits = 0
	case size >= 10:
		digits = 1
	}
	return strconv.FormatFloat(value, 'f', digits, 64) + unit
}

// The colours can be read on light and on dark paper. Text has the colour of the page.
const (
	quietColor     = "#808896"
	syncColor      = "#9a62d0"
	candidateColor = "#e0a030"
	faultColor     = "#d9482b"
	otherColor     = "#239a66"
)

var purposeColors = map[string]string{"replication": "#2f7fd1", "election": faultColor, "heartbeat": quietColor}

// Parts returns an svg element for each scene, for an HTML page. All have the same width. They use no
// style attribute, which a Content-Security-Policy could forbid.
func Parts(scenes []Scene, o Options) []string {
	var out []string
	lanes := mostLanes(scenes)
	for _, l := range arrange(scenes) {
		c := &canvas{}
		c.open(sceneWidth(lanes), l.bottom+8, l.Title)
		c.scene(l, lanes, o)
		out = append(out, c.close())
	}
	return out
}

// Key returns an svg element that explains the lines and marks of Parts.
func Key(width float64) string {
	body, c := &canvas{}, &canvas{}
	c.open(width, body.key(width), "Key to the diagrams")
	c.WriteString(body.String())
	return c.close()
}

// Sheet returns an SVG file with the scenes side by side on white paper, and the key below them.
func Sheet(scenes []Scene, o Options) string {
	const margin = 16
	lanes, body, bottom := mostLanes(scenes), &canvas{}, 0.0
	step := sceneWidth(lanes) + margin
	var titles []string
	for i, l := range arrange(scenes) {
		body.add(`<g transform="translate(%.0f %d)">`, margin+float64(i)*step, margin)
		body.scene(l, lanes, o)
		body.add(`</g>`)
		bottom, titles = max(bottom, l.bottom), append(titles, l.Title)
	}
	width := margin + float64(max(len(scenes), 1))*step
	body.add(`<g transform="translate(%d %.0f)">`, margin, bottom+2*margin)
	height := bottom + 3*margin + body.key(width-2*margin)
	body.add(`</g>`)
	c := &canvas{}
	c.open(width, height, strings.Join(titles, "; "))
	c.add(`<rect width="%.0f" height="%.0f" fill="#fff"/><g color="#1b1d21" fill="#1b1d21">`+"\n%s</g>", width, height, body.String())
	return c.close()
}

func mostLanes(scenes []Scene) (n int) {
	for i := range scenes {
		n = max(n, len(scenes[i].Lanes))
	}
	return n
}

func sceneWidth(lanes int) float64 { return float64(timeWidth + lanes*laneWidth + textWidth) }

type canvas struct{ strings.Builder }

func (c *canvas) add(format string, args ...any) { fmt.Fprintf(c, format+"\n", args...) }

func (c *canvas) open(width, height float64, label string) {
	c.add(`<svg xmlns="http://www.w3.org/2000/svg" class="diagram" role="group" aria-label="%s" width="%.0[2]f" height="%.0[3]f" viewBox="0 0 %.0[2]f %.0[3]f" `+
		`font-family="Helvetica, Arial, sans-serif" font-size="11" fill="currentColor">`, html.EscapeString(label), width, height)
}

func (c *canvas) close() string { return c.String() + "</svg>\n" }

func (c *canvas) line(x1, y1, x2, y2 float64, look string) {
	c.add(`<line x1="%.1f" y1="%.1f" x2="%.1f" y2="%.1f" %s/>`, x1, y1, x2, y2, look)
}

func (c *canvas) text(x, y float64, look, text string) {
	c.add(`<text x="%.1f" y="%.1f" %s>%s</text>`, x, y, look, html.EscapeString(text))
}

// x returns the place of a node's lane. It returns false if the node has none.
func (l *layout) x(node string) (float64, bool) {
	i := slices.IndexFunc(l.Lanes, func(a Lane) bool { return a.Node == node })
	return timeWidth + laneWidth*(float64(i)+0.5), i >= 0
}

func (c *canvas) scene(l *layout, lanes int, o Options) {
	if o.Time == nil {
		o.Time = Duration
	}
	c.text(0, 13, `font-size="13" font-weight="bold"`, l.Title)
	for _, lane := range l.Lanes {
		c.lane(l, lane)
	}
	textX := float64(timeWidth + lanes*laneWidth)
	for _, p := range l.steps {
		if len(p.lines) > 0 {
			c.text(timeWidth-6, p.y+4, `text-anchor="end" font-size="10" fill="`+quietColor+`"`, o.Time(p.At))
			c.line(timeWidth-2, p.y, textX-3, p.y, `stroke="`+quietColor+`" stroke-width="0.5" opacity="0.25"`)
		}
		for i, text := range p.lines {
			c.text(textX, p.y+4+float64(i*lineHeight), textLook(p.Step), text)
		}
		c.step(l, p)
	}
}

func textLook(s *Step) string {
	switch s.Kind {
	case Message:
		return `fill="` + cmp.Or(purposeColors[s.Purpose], otherColor) + `"`
	case Sync:
		return `fill="` + syncColor + `"`
	case Note:
		return `font-style="italic"`
	}
	return `font-weight="bold"`
}

// lane draws a replica's line, whose look follows its role.
func (c *canvas) lane(l *layout, lane Lane) {
	x, _ := l.x(lane.Node)
	c.text(x, headHeight-18, `text-anchor="middle" font-weight="bold"`, lane.Node)
	from, role := float64(headHeight-12), lane.Role
	for _, p := range l.steps {
		if p.Node == lane.Node && p.Role != "" && p.Role != role {
			c.line(x, from, x, p.y, laneLook(role))
			from, role = p.y, p.Role
		}
	}
	c.line(x, from, x, l.bottom, laneLook(role))
}

func laneLook(role string) string {
	switch role {
	case Leader:
		return `stroke="currentColor" stroke-width="3.5"`
	case Candidate:
		return `stroke="` + candidateColor + `" stroke-width="3"`
	case Stopped:
		return `stroke="` + quietColor + `" stroke-dasharray="2 4"`
	}
	return `stroke="` + quietColor + `" stroke-width="1.2"`
}

func (c *canvas) step(l *layout, p *placed) {
	x, ok := l.x(p.Node)
	if !ok {
		return
	}
	switch p.Kind {
	case Message:
		if to, ok := l.x(p.Peer); ok {
			c.message(x, to, p)
		}
	case Sync:
		end := p.endY
		if p.Unfinished {
			end = l.bottom
		}
		c.sync(x+3, p.y, end, p.Unfinished)
	case Commit:
		c.diamond(x, p.y)
	case Fault:
		c.cross(x, p.y, 5, faultColor)
	case Note:
		c.add(`<circle cx="%.1f" cy="%.1f" r="2.5"/>`, x, p.y)
	}
}

// message draws an arrow. That of a lost message ends in a cross before it reaches the peer.
func (c *canvas) message(from, to float64, p *placed) {
	color := cmp.Or(purposeColors[p.Purpose], otherColor)
	if !p.Unfinished {
		c.arrow(from, p.y, to, p.endY, color)
		return
	}
	to -= math.Copysign(laneWidth/3, to-from)
	c.line(from, p.y, to, p.y+4, `stroke="`+color+`" stroke-dasharray="3 2"`)
	c.cross(to, p.y+4, 2.5, color)
}

func (c *canvas) arrow(x1, y1, x2, y2 float64, color string) {
	c.line(x1, y1, x2, y2, `stroke="`+color+`" stroke-width="1.2"`)
	length := max(math.Hypot(x2-x1, y2-y1), 1)
	dx, dy := (x2-x1)/length, (y2-y1)/length
	c.add(`<path d="M%.1f %.1fL%.1f %.1fL%.1f %.1fZ" fill="%s"/>`, x2, y2, x2-7*dx+2.6*dy, y2-7*dy-2.6*dx, x2-7*dx-2.6*dy, y2-7*dy+2.6*dx, color)
}

func (c *canvas) sync(x, from, to float64, unfinished bool) {
	look := `fill="` + syncColor + `" opacity="0.7"`
	if unfinished {
		look = `fill="none" stroke="` + syncColor + `" stroke-dasharray="2 2"`
	}
	c.add(`<rect x="%.1f" y="%.1f" width="5" height="%.1f" %s/>`, x, from, to-from, look)
}

func (c *canvas) diamond(x, y float64) {
	c.add(`<path d="M%.1f %.1fl5.5 5.5l-5.5 5.5l-5.5 -5.5Z"/>`, x, y-5.5)
}

func (c *canvas) cross(x, y, r float64, color string) {
	look := fmt.Sprintf(`stroke="%s" stroke-width="%.1f"`, color, r/2)
	c.line(x-r, y-r, x+r, y+r, look)
	c.line(x-r, y+r, x+r, y-r, look)
}

// key draws the key, and returns its height.
func (c *canvas) key(width float64) float64 {
	const sample, rowHeight = 20, 18
	x, y := 0.0, 9.0
	arrow := func(color string) func() { return func() { c.arrow(x, y, x+sample, y, color) } }
	lane := func(role string) func() { return func() { c.line(x+sample-4, y-7, x+sample-4, y+7, laneLook(role)) } }
	for _, item := range []struct {
		name string
		draw func()
	}{
		{"replication", arrow(purposeColors["replication"])}, {"election", arrow(purposeColors["election"])},
		{"heartbeat", arrow(purposeColors["heartbeat"])}, {"other", arrow(otherColor)},
		{"lost", func() { c.cross(x+sample-4, y, 2.5, quietColor) }},
		{"sync", func() { c.sync(x+sample-6, y-6, y+6, false) }}, {"commit", func() { c.diamond(x+sample-5, y) }},
		{"leader", lane(Leader)}, {"candidate", lane(Candidate)}, {"down", lane(Stopped)},
	} {
		need := sample + 5 + widthOf(item.name)
		if x+need > width {
			x, y = 0, y+rowHeight
		}
		item.draw()
		c.text(x+sample+5, y+4, `fill="`+quietColor+`"`, item.name)
		x += need + 10
	}
	return y + rowHeight/2
}

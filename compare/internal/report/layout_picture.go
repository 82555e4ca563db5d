package report

import (
	"fmt"
	"html"
	"html/template"
	"strings"

	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/internal/lab/figure"
)

// The picture of a layout has a card for each site, and a line for each round trip. It is not to scale. It is plain SVG,
// because it has no axes.

// Sizes in CSS pixels.
const (
	cardWidth, cardPadding = 280.0, 12.0
	cardTitle, cardLine    = 50.0, 18.0 // the heights of the name with the nodes, and of a row
	cellWidth              = 54.0
	laneWidth              = 22.0 // between the arcs beside a column of cards
)

type xy struct{ x, y float64 }

// drawing collects the elements of an SVG.
type drawing struct{ strings.Builder }

func (d *drawing) add(format string, args ...any) { fmt.Fprintf(d, format, args...) }

func (d *drawing) text(at xy, k ink, attributes, text string) {
	if text != "" {
		d.add(`<text x="%.1f" y="%.1f" fill="var(--ink%d)" %s>%s</text>`, at.x, at.y, k, attributes, html.EscapeString(text))
	}
}

// layoutPicture draws the layout with the leader in one place. Up to four sites are a map if there is room, and otherwise
// the cards form a column.
func (p *page) layoutPicture(width vg.Length, leader string, reaches []compare.Reach, says string) template.HTML {
	l := p.Work.Layout
	var cards []card
	cardHeight := 0.0
	for _, site := range l.Sites {
		c := p.cardOf(site, leader, reaches)
		cards, cardHeight = append(cards, c), max(cardHeight, c.height())
	}
	d := &drawing{}
	var corners []xy
	each := cardWidth
	if width == wide && len(cards) <= 4 {
		corners = d.asMap(l, float64(width), cardHeight)
	} else {
		lanes := laneWidth*float64(len(cards)-1) + 8
		each = min(float64(width)-lanes, 1.5*cardWidth)
		corners = d.asColumn(l, lanes, cardHeight)
	}
	for i, c := range cards {
		d.card(c, corners[i], each, cardHeight, l.RTTus(c.Name, c.Name))
	}
	head := fmt.Sprintf(`<svg role="img" aria-label="%s" viewBox="0 0 %.0f %.0f" font-size="13" style="max-width:%.0fpx">`,
		html.EscapeString(says), width, corners[len(corners)-1].y+cardHeight, width)
	return template.HTML(head + d.String() + "</svg>") //nolint:gosec // all texts are escaped
}

// asMap draws straight lines between cards in two columns, and returns the cards' corners. An odd card is in the middle.
func (d *drawing) asMap(l *compare.Layout, width, cardHeight float64) (corners []xy) {
	const between = 88
	for i := range l.Sites {
		at := xy{float64(i%2) * (width - cardWidth), float64(i/2) * (cardHeight + between)}
		if i%2 == 0 && i == len(l.Sites)-1 {
			at.x = (width - cardWidth) / 2
		}
		corners = append(corners, at)
	}
	labels := &drawing{} // above all lines
	for i, a := range corners {
		for j := i + 1; j < len(corners); j++ {
			from, to := xy{a.x + cardWidth/2, a.y + cardHeight/2}, xy{corners[j].x + cardWidth/2, corners[j].y + cardHeight/2}
			d.add(`<path class="trip" d="M%.1f %.1fL%.1f %.1f"/>`, from.x, from.y, to.x, to.y)
			share := 0.5
			if len(corners) == 4 && i+j == 3 { // the diagonals cross in their middles
				share = 0.41
			}
			at := xy{from.x + share*(to.x-from.x), from.y + share*(to.y-from.y) + 4}
			labels.text(at, inkText, `class="trip" text-anchor="middle"`, figure.Micros(l.RTTus(l.Sites[i].Name, l.Sites[j].Name)))
		}
	}
	d.WriteString(labels.String())
	return corners
}

// asColumn draws arcs to the left of a column of cards, and returns the cards' corners.
func (d *drawing) asColumn(l *compare.Layout, left, cardHeight float64) (corners []xy) {
	const between = 14
	for i := range l.Sites {
		corners = append(corners, xy{left, float64(i) * (cardHeight + between)})
	}
	labels := &drawing{}
	for i, a := range corners {
		for j := i + 1; j < len(corners); j++ {
			inset := cardHeight / 2 * (1 - float64(j-i)/float64(len(corners))) // wider arcs end further out, so fewer cross
			top, bottom, reach := a.y+cardHeight/2+inset, corners[j].y+cardHeight/2-inset, laneWidth*float64(j-i)
			d.add(`<path class="trip" d="M%.1f %.1fA%.1f %.1f 0 0 0 %.1f %.1f"/>`, left, top, reach, (bottom-top)/2, left, bottom)
			at := xy{left - reach + 4, (top + bottom) / 2}
			turned := fmt.Sprintf(`class="trip" text-anchor="middle" transform="rotate(-90 %.1f %.1f)"`, at.x, at.y)
			labels.text(at, inkText, turned, figure.Micros(l.RTTus(l.Sites[i].Name, l.Sites[j].Name)))
		}
	}
	d.WriteString(labels.String())
	return corners
}

func (c card) height() float64 {
	lines := len(c.rows)
	if lines > 0 {
		lines++
	}
	if c.needsPerson || c.goesOn() {
		lines++
	}
	return cardTitle + float64(lines)*cardLine + cardPadding
}

// card draws a site. insideUS is the round trip within it.
func (d *drawing) card(c card, corner xy, width, height, insideUS float64) {
	class := "site"
	if c.leads {
		class += " leads"
	}
	d.add(`<rect class="%s" x="%.1f" y="%.1f" width="%.1f" height="%.1f" rx="8"/>`, class, corner.x, corner.y, width, height)
	left, right, y := corner.x+cardPadding, corner.x+width-cardPadding, corner.y+24
	d.text(xy{left, y}, inkText, `font-size="16" font-weight="bold"`, clip(c.Name, 16, right-left-8-float64(words(inkQuiet, 13, false, draw.XLeft, draw.YTop).Width(c.role()))))
	d.text(xy{right, y}, inkQuiet, `text-anchor="end"`, c.role())
	for i := range c.Nodes {
		class := "node"
		if c.Standby {
			class += " learns"
		}
		d.add(`<circle class="%s" cx="%.1f" cy="%.1f" r="3.5"/>`, class, left+4+float64(i)*11, y+14)
	}
	d.text(xy{left + float64(c.Nodes)*11 + min(float64(c.Nodes), 1)*3, y + 18}, inkQuiet, `font-size="12"`, nodesText(c.Nodes, insideUS))
	y = corner.y + cardTitle - 4
	rows := c.rows
	if len(rows) > 0 {
		rows = append([]cardRow{{"", inkQuiet, c.head}}, rows...)
	}
	for _, r := range rows {
		y += cardLine
		weight, cellInk := `font-weight="bold"`, inkText
		if r.ink == inkQuiet {
			weight, cellInk = "", inkQuiet
		}
		d.text(xy{left, y}, r.ink, weight, clip(r.name, 13, right-left-3*cellWidth+8))
		for i, cell := range r.cells {
			d.text(xy{right - float64(len(r.cells)-1-i)*cellWidth, y}, cellInk, `text-anchor="end"`, cell)
		}
	}
	if c.needsPerson {
		d.text(xy{left, y + cardLine}, inkText, `class="stops"`, "If lost, a person must act")
	} else if c.goesOn() {
		d.text(xy{left, y + cardLine}, inkQuiet, "", "If lost, writes go on")
	}
}

func nodesText(nodes int, insideUS float64) string {
	text := fmt.Sprint(nodes, " nodes")
	switch nodes {
	case 0:
		return "no nodes"
	case 1:
		text = "1 node"
	}
	if insideUS > 0 {
		text += ", " + figure.Micros(insideUS) + " apart"
	}
	return text
}

// clip shortens a name in bold until it fits. The tables have it in full.
func clip(name string, size vg.Length, room float64) string {
	style, letters := words(inkText, size, true, draw.XLeft, draw.YTop), []rune(name)
	for n := len(letters) - 1; n > 0 && float64(style.Width(name)) > room; n-- {
		name = string(letters[:n]) + "…"
	}
	return name
}

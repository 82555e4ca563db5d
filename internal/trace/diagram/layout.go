package diagram

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/mitchellh/go-wordwrap"
)

// Sizes in pixels.
const (
	timeWidth  = 56
	laneWidth  = 34
	textWidth  = 208
	headHeight = 52
	lineHeight = 13
	rowGap     = 3
	charWidth  = 6.2 // on average
	// axisHeight is the height of the longest scene before it is stretched for its texts. No pause gets more than pauseMax.
	axisHeight = 280
	pauseMax   = 96
	// lengthMin lets every arrow slope, and every sync be seen.
	lengthMin = 8
)

// placed is a step with its place in the picture.
type placed struct {
	*Step
	y, endY float64
	// lines is the step's text. It is empty if the step has none, or shares that of an earlier step.
	lines []string
	peers []string // of all messages that share the text
}

// layout is a scene with the places of its steps.
type layout struct {
	*Scene
	steps  []*placed
	bottom float64
}

// arrange puts scenes on one time axis.
func arrange(scenes []Scene) []*layout {
	type moment struct {
		at    float64
		isEnd bool
		step  *placed
		in    *layout
	}
	var moments []moment
	var out []*layout
	for i := range scenes {
		l := &layout{Scene: &scenes[i], steps: withTexts(scenes[i].Steps), bottom: headHeight}
		out = append(out, l)
		for _, p := range l.steps {
			moments = append(moments, moment{p.At - l.Anchor, false, p, l})
			if p.hasEnd() {
				moments = append(moments, moment{max(p.At, p.End) - l.Anchor, true, p, l})
			}
		}
	}
	if len(moments) == 0 {
		return out
	}
	slices.SortStableFunc(moments, func(a, b moment) int { return cmp.Compare(a.at, b.at) })
	before, y := moments[0].at, float64(headHeight)
	scale := axisHeight / max(moments[len(moments)-1].at-before, 1)
	free := map[*layout]float64{} // where each scene has room for its next text
	for _, m := range moments {
		y += min((m.at-before)*scale, pauseMax)
		before = m.at
		switch {
		case m.isEnd:
			y = max(y, m.step.y+lengthMin)
			m.step.endY = y
		case len(m.step.lines) > 0:
			y = max(y, free[m.in])
			free[m.in] = y + float64(len(m.step.lines)*lineHeight+rowGap)
			m.step.y = y
		default:
			m.step.y = y
		}
		m.in.bottom = max(y+lineHeight, free[m.in])
	}
	return out
}

// withTexts gives each step its text. A message to several peers gets one.
func withTexts(steps []Step) []*placed {
	var all, rows []*placed
	for i := range steps {
		p := &placed{Step: &steps[i]}
		all = append(all, p)
		if first := sameMessage(rows, p.Step); first != nil {
			first.peers = append(first.peers, p.Peer)
			continue
		}
		if p.Kind == Message {
			p.peers = []string{p.Peer}
		}
		if p.Text != "" {
			rows = append(rows, p)
		}
	}
	for _, p := range rows {
		who := p.Node
		if p.Kind == Message {
			slices.Sort(p.peers)
			who += "→" + strings.Join(p.peers, ",")
		}
		p.lines = wrap(who + " " + p.Text)
	}
	return all
}

// sameMessage returns the last row, if that has the same message for other peers.
func sameMessage(rows []*placed, s *Step) *placed {
	if len(rows) == 0 || s.Kind != Message {
		return nil
	}
	last := rows[len(rows)-1]
	if last.Kind != Message || last.Node != s.Node || last.Text != s.Text || slices.Contains(last.peers, s.Peer) {
		return nil
	}
	return last
}

// wrap breaks a text into lines that fit beside the lanes.
func wrap(text string) []string {
	return strings.Split(wordwrap.WrapString(strings.TrimSpace(text), uint(math.Floor(textWidth/charWidth))), "\n")
}

func widthOf(text string) float64 { return float64(utf8.RuneCountInString(text)) * charWidth }

package diagram

import (
	"encoding/xml"
	"errors"
	"io"
	"strings"
	"testing"
)

var lanes = []Lane{{"a", Leader}, {"b", ""}, {"c", ""}}

func TestScenesShareOneAxisAndNoTextsOverlap(t *testing.T) {
	note := func(at float64) Step { return Step{Kind: Note, Node: "a", At: at, Text: strings.Repeat("word ", 12)} }
	all := arrange([]Scene{
		{Lanes: lanes, Steps: []Step{note(0), note(1), note(1), note(2), note(500_000)}},
		{Lanes: lanes, Steps: []Step{note(3), {Kind: Message, Node: "a", Peer: "b", At: 4, End: 600_000, Text: "m"}}},
	})
	a, b := all[0].steps, all[1].steps
	for i := 1; i < len(a); i++ {
		if a[i].y < a[i-1].y+2*lineHeight {
			t.Errorf("text %d at %g overlaps the two lines at %g", i, a[i].y, a[i-1].y)
		}
	}
	if b[0].y < a[3].y || b[1].y > a[4].y || b[1].endY < a[4].y {
		t.Errorf("the second scene is not in the order of time: %+v and %+v", b[0], b[1])
	}
}

func TestAnchorsAreLevel(t *testing.T) {
	scene := func(at float64) Scene {
		return Scene{Lanes: lanes, Anchor: at, Steps: []Step{{Kind: Fault, Node: "a", Text: "killed"}, {Kind: Note, Node: "b", At: at, Text: "suspects"}}}
	}
	all := arrange([]Scene{scene(10_000), scene(900_000)})
	if a, b := all[0].steps, all[1].steps; a[1].y != b[1].y || a[0].y <= b[0].y {
		t.Errorf("the steps are at %g and %g, and at %g and %g", a[0].y, a[1].y, b[0].y, b[1].y)
	}
}

func TestMessageToSeveralPeersHasOneText(t *testing.T) {
	to := func(peer string) Step { return Step{Kind: Message, Node: "a", Peer: peer, Text: "Accept"} }
	svg := Sheet([]Scene{{Lanes: lanes, Steps: []Step{to("c"), to("b"), to("b")}}}, Options{})
	if !strings.Contains(svg, ">a→b,c Accept<") || !strings.Contains(svg, ">a→b Accept<") || strings.Count(svg, "Accept") != 2 {
		t.Error(svg)
	}
}

// Scenes may come from a file, so no text of theirs may become markup.
func TestPicturesAreWellFormed(t *testing.T) {
	const bad = `<script>"&`
	scenes := []Scene{{}, {Title: bad, Lanes: []Lane{{bad, bad}}}}
	for _, k := range []Kind{Message, Sync, Commit, Role, Note, Fault, bad} {
		for _, unfinished := range []bool{false, true} {
			scenes[1].Steps = append(scenes[1].Steps, Step{Kind: k, Node: bad, Peer: bad, Text: bad, Purpose: bad, Role: bad, Unfinished: unfinished})
		}
	}
	for _, svg := range append(Parts(scenes, Options{}), Sheet(scenes, Options{}), Sheet(nil, Options{}), Key(300)) {
		var err error
		for d := xml.NewDecoder(strings.NewReader(svg)); err == nil; {
			_, err = d.Token()
		}
		if !errors.Is(err, io.EOF) || strings.Contains(svg, "<script") || strings.Contains(svg, "NaN") || strings.Contains(svg, "%!") {
			t.Errorf("%v in %s", err, svg)
		}
	}
}

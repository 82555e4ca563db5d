package diagram

import (
	"bytes"
	"encoding/xml"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/lab/vsrsim"
)

func draw(t *testing.T, seed uint64, lane vsrsim.Lane, o Options) string {
	t.Helper()
	var events []vsrsim.Event
	vsrsim.Run(seed, lane, func(e *vsrsim.Event) { events = append(events, *e) })
	var b bytes.Buffer
	if err := Write(&b, events, o); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// Every picture is well-formed SVG, whatever the run and the window. The same run gives
// the same picture.
func TestPictures_extended(t *testing.T) {
	for _, lane := range vsrsim.Lanes() {
		for _, o := range []Options{{Title: "a < b & c"}, {From: 5, To: 9}, {From: 100_000, To: 100_001}, {Heartbeats: true}} {
			svg := draw(t, 3, lane, o)
			d := xml.NewDecoder(strings.NewReader(svg))
			for {
				_, err := d.Token()
				if errors.Is(err, io.EOF) {
					break
				}
				if err != nil {
					t.Fatalf("lane %s, %+v: %v", lane, o, err)
				}
			}
			if svg != draw(t, 3, lane, o) {
				t.Errorf("lane %s: two pictures of one run differ", lane)
			}
			if strings.Contains(svg, "NaN") || strings.Contains(svg, "Inf") {
				t.Errorf("lane %s, %+v: a coordinate is not a number", lane, o)
			}
		}
	}
}

// The picture of a run shows its crash, its view change and its messages.
func TestPictureShowsWhatHappened(t *testing.T) {
	svg := draw(t, 3, "crash", Options{Title: "seed 3"})
	for _, want := range []string{"seed 3", ">r1<", "view 1", "crashes", "DoViewChange", "Prepare", "commits op"} {
		if !strings.Contains(svg, want) {
			t.Errorf("the picture does not show %q", want)
		}
	}
	if strings.Contains(svg, "CommitOK") {
		t.Error("heartbeats are drawn without Options.Heartbeats")
	}
}

func TestNothingToDraw(t *testing.T) {
	var b bytes.Buffer
	if err := Write(&b, nil, Options{}); err != nil {
		t.Fatal(err)
	}
	if !strings.HasSuffix(b.String(), "</svg>\n") {
		t.Error("the picture without events is incomplete")
	}
}

// Package diagram draws a run of the simulator as a sequence diagram in SVG, like those of
// 'diarchy compare'. Each replica is a line, time runs downwards, and each message is an arrow.
// The picture depends only on the events.
//
// diagram.go chooses the window of time, and steps.go translates the events in it.
package diagram

import (
	"io"
	"slices"
	"strconv"

	"github.com/diarchy/diarchy/internal/lab/vsrsim"
	"github.com/diarchy/diarchy/internal/trace/diagram"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// Options choose the part of a run to draw. Times are in ticks.
type Options struct {
	From, To   uint64 // if To is 0: a readable window around the first view change
	Heartbeats bool   // draw Commit and CommitOK too
	Title      string
}

const (
	microticks = 1000 // in one tick; the simulator measures time in microticks
	messages   = 130  // number of messages in an automatically chosen window
)

// Write draws the events. They must be in the order in which the simulator reported them.
func Write(w io.Writer, events []vsrsim.Event, o Options) error {
	from, to := o.From*microticks, o.To*microticks
	if to <= from {
		from, to = o.window(events)
	}
	ticks := func(at float64) string { return "tick " + strconv.FormatFloat(at/microticks, 'f', 1, 64) }
	_, err := io.WriteString(w, diagram.Sheet([]diagram.Scene{o.scene(events, from, to)}, diagram.Options{Time: ticks}))
	return err
}

// window begins shortly before the first view change. If there is no view change, it begins before
// the first crash. The number of messages in it is limited, so that the picture stays readable.
func (o Options) window(events []vsrsim.Event) (from, to uint64) {
	if len(events) == 0 {
		return 0, microticks
	}
	start := slices.IndexFunc(events, func(e vsrsim.Event) bool { return e.Kind == vsrsim.InView && e.Phase == vsr.ViewChange })
	if start < 0 {
		start = slices.IndexFunc(events, func(e vsrsim.Event) bool { return e.Kind == vsrsim.Crashed })
	}
	// A quarter of the messages comes before the event.
	first := max(start, 0)
	for n := 0; first > 0 && n < messages/4; first-- {
		if o.isDrawnMessage(&events[first]) {
			n++
		}
	}
	last := first
	for n := 0; last < len(events)-1 && n < messages; last++ {
		if o.isDrawnMessage(&events[last]) {
			n++
		}
	}
	return events[first].At, events[last].At + 1
}

func (o Options) isDrawnMessage(e *vsrsim.Event) bool {
	return e.Kind == vsrsim.Sent && (o.Heartbeats || e.Message != vsr.Commit && e.Message != vsr.CommitOK)
}

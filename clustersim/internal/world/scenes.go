package world

import (
	"encoding/json"
	"time"

	lines "github.com/diarchy/diarchy/clustersim/internal/trace"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/trace"
)

const (
	// sceneLength is the time before a failure that its diagram shows. recordedEvents are usually enough for that.
	sceneLength    = 5 * time.Second
	recordedEvents = 1 << 18
)

// recorder has the events of the engines.
type recorder = trace.Recorder

// newRecorder returns nil unless the plan is traced.
func newRecorder(traced bool) *recorder {
	if !traced {
		return nil
	}
	return trace.NewRecorder(recordedEvents)
}

// traced is called when the process starts. In a traced run it returns drivers that report while the process lives.
func (p *Process) traced(drivers map[string]engine.Driver) map[string]engine.Driver {
	c := p.Computer
	if c.w.recorder == nil {
		return drivers
	}
	c.w.recorder.Mark(time.Now(), c.Name, trace.Up, "starts")
	return trace.Drivers(drivers, c.Name, func(e trace.Event) {
		if p.Alive() {
			c.w.recorder.Add(e)
		}
	})
}

func (p *Process) traceEnd(how ending) {
	c, what := p.Computer, "ends"
	if how == powerCut {
		what = "loses power"
	}
	if c.w.recorder != nil {
		c.w.recorder.Mark(time.Now(), c.Name, trace.Down, what)
	}
}

// WriteScenes writes what each group has just done, if the run is traced.
func (w *World) WriteScenes() {
	if w.recorder == nil {
		return
	}
	now := time.Now()
	for _, group := range w.recorder.Groups() {
		if r, _ := w.recorder.Since(group, now.Add(-sceneLength)); r != nil { // even an incomplete recording has the end
			scene, _ := json.Marshal(r.Before(now)) // it has nothing that JSON lacks
			w.Trace.Printf(lines.Scene, group, "%s", scene)
		}
	}
}

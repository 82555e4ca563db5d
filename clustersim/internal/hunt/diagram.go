package hunt

import (
	"encoding/json"
	"slices"
	"strings"
	"unicode"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/trace"
	"github.com/diarchy/diarchy/internal/trace/diagram"
)

// Runs have no traces of their engines, as in production. A trace changes the order of goroutines, so a failure
// gets its diagram from another run that fails the same check.

const tracedTries = 3

// withDiagram returns such a run, or else the given failure. The function "run" reports false if no run can be made.
func withDiagram(failure outcome, run func(plan.Plan) (outcome, bool)) outcome {
	p := failure.plan
	p.Traced = true
	for i := 0; i < tracedTries && !failure.plan.Traced && slices.ContainsFunc(failure.lines, isState); i++ {
		o, ok := run(p)
		if !ok {
			break
		}
		if o.check == failure.check {
			return o
		}
		p.Schedule++
	}
	return failure
}

// isState is true for a line that only a run has which has outlived its failure, and so can draw it.
func isState(l trace.Line) bool { return l.Kind == trace.State }

// diagram returns an SVG file with the groups that the failure names, or else with all. It returns "" for a run without a trace.
func (o outcome) diagram() string {
	var all, named []diagram.Scene
	words := strings.FieldsFunc(o.wrong, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '_' && r != '-' })
	for _, l := range o.lines {
		scene := diagram.Scene{Title: "group " + l.Who + ", before the failure"}
		if l.Kind != trace.Scene || json.Unmarshal([]byte(l.Text), &scene) != nil {
			continue
		}
		all = append(all, scene)
		if slices.Contains(words, l.Who) {
			named = append(named, scene)
		}
	}
	if len(named) > 0 {
		all = named
	}
	if len(all) == 0 {
		return ""
	}
	return diagram.Sheet(all, diagram.Options{})
}

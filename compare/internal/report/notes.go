package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/lab/figure"
	"github.com/diarchy/diarchy/internal/trace/diagram"
)

// driverNotes is what the figures cannot show of a bundled engine.
type driverNotes struct {
	// equalTimeouts says which settings change, and format why the headers have their size.
	equalTimeouts, format string
	// messages explains the messages that the protocol's paper does not have.
	messages []struct{ name, meaning string }
}

var sameTimeout = figure.Micros(float64(dev.SameTimeout.Microseconds()))

var drivers = map[string]driverNotes{
	"raft": {
		equalTimeouts: "heartbeat and election become " + sameTimeout + ".",
		format:        "hashicorp/raft spells out the names of its fields in every such message.",
	},
	"vsr": {
		equalTimeouts: "suspect_after becomes " + sameTimeout + ", and heartbeat a fifth of that. This makes it slower to notice a killed leader: " +
			"a closed connection cuts the default suspect_after to 50 ms at most, but only halves one that was set.",
		format:   "Its binary format has no names of fields.",
		messages: []struct{ name, meaning string }{{"Notice", "tells the other replicas that its sender has entered the new view"}},
	},
}

// notesOn returns empty notes for an engine that is not bundled.
func (p *page) notesOn(engine string) driverNotes {
	if i := p.engine(engine); i >= 0 {
		return drivers[p.Engines[i].Settings["engine"]]
	}
	return driverNotes{}
}

// faultPoints says what a reader must know to understand the figures of a fault.
func (p *page) faultPoints(name string) (out []string) {
	if name == "kill-leader" {
		out = append(out, "A killed leader's port and connections close, which the others can notice before any timeout. "+
			"A leader that freezes or loses power gives no such sign: test that with --fault pause-leader.")
	}
	isEqual := strings.HasSuffix(name, compare.EqualTimeouts)
	if isEqual {
		out = append(out, "Equal timeouts: all nodes get a base timeout of "+sameTimeout+", instead of each engine's defaults, which are under Conditions.")
	}
	early, rounds, hasLater := 0, 0, false
	for _, f := range p.Faults {
		if text := p.notesOn(f.Engine).equalTimeouts; f.Name == name && isEqual && text != "" {
			out = append(out, "In "+f.Engine+", "+text)
		}
		for _, r := range f.Rounds {
			stalls := r.Stalls()
			rounds++
			if len(stalls) > 0 && stalls[0].FromS < 0 {
				early++
			}
			hasLater = hasLater || f.Name == name && len(stalls) > 0 && stalls[len(stalls)-1].FromS >= 0
		}
	}
	if hasLater && early > 0 {
		out = append(out, fmt.Sprintf("A stall also came before the fault, in %d of all %d rounds with faults. So the fault may not be its cause.", early, rounds))
	}
	return out
}

// powerCuts shows the test of durability, if any engine had it.
func (p *page) powerCuts() []section {
	s := section{ID: "power-cut", Title: "Fault: power-cut", Points: p.PowerCutMethod()}
	s.Table = &table{Head: []string{"", "power cuts", "operations answered before them", "operations in the sample", "acknowledged writes lost"}}
	var losses []string
	for _, cut := range p.PowerCuts {
		var done, checked, lost int64
		for _, r := range cut.Rounds {
			done, checked, lost = done+r.Done, checked+int64(r.Verdict.Checked), lost+int64(r.Verdict.Lost)
		}
		if len(cut.Rounds) > 0 {
			s.Table.Rows = append(s.Table.Rows, p.row("", cut.Engine, fmt.Sprint(len(cut.Rounds)), figure.Whole(done), figure.Whole(checked), figure.Whole(lost)))
		}
		if lost > 0 {
			losses = append(losses, cut.Engine+" lost "+counted(int(lost), "acknowledged write"))
		}
	}
	if len(s.Table.Rows) == 0 {
		return nil
	}
	s.Says = cmp.Or(figure.List(losses), "No acknowledged write was lost") + " when all nodes lost power."
	s.Note = "Nearly all operations are writes. The test says nothing about real disks that ignore syncs."
	return []section{p.checked(s, nil)}
}

// unknownMessages explains the messages of a scene that are the engine's own.
func (p *page) unknownMessages(engine string, scene compare.Scene) (out []string) {
	for _, m := range p.notesOn(engine).messages {
		if slices.ContainsFunc(scene.Steps, func(s diagram.Step) bool { return s.Text == m.name }) {
			out = append(out, fmt.Sprintf("In %s, a %s %s.", engine, m.name, m.meaning))
		}
	}
	return out
}

// sayOnce removes the points, the caption and the key that an earlier section has.
func sayOnce(all []section) {
	said, hasKey := map[string]bool{}, false
	isRepeated := func(text string) bool {
		was := said[text]
		said[text] = true
		return was
	}
	for i := range all {
		s := &all[i]
		s.Points = slices.DeleteFunc(s.Points, isRepeated)
		if isRepeated(s.Note) {
			s.Note = ""
		}
		if hasKey {
			s.Key = ""
		}
		hasKey = hasKey || s.Key != ""
	}
}

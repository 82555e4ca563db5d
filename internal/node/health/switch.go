package health

import (
	"fmt"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// SwitchMax is how long a switch of engines may take before it counts as a problem. Its leader gives up
// on each of its waits for a minority sooner.
const SwitchMax = time.Minute

// checkSwitch reports a switch that has taken too long, with what it waits for.
func (e *examination) checkSwitch(took time.Duration) {
	if e.Switch == nil || took < SwitchMax {
		return
	}
	var causes []string
	severity := service.Note // a large state takes its time
	for _, m := range e.Switch.Members {
		r := Of(e.GroupStatus, m.ID)
		cause, inOrder := holdsSwitch(e.Switch, r)
		if cause != "" {
			causes = append(causes, e.state.NameOf(m.ID)+" "+cause)
		}
		if !inOrder {
			severity = service.Warning
		}
	}
	if len(causes) == 0 {
		severity, causes = service.Warning, []string{"it waits for the group's leader, or for the group system"}
	}
	to := e.Switch.Settings.String()
	if e.Switch.ChangesMembers() {
		to = "an era with other members"
	} else if keepsEngine(e.Switch) {
		to = "a new era"
	}
	p := e.add(severity, "switch-slow", "", "the switch to %s has taken %s, and the group's members cannot change meanwhile: %s",
		to, took.Round(time.Second), strings.Join(causes, "; "))
	if !e.Switch.Decided {
		advise(p, "; '%s' cancels it", e.command("engine", "--cancel"))
	}
}

// keepsEngine reports whether a switch, which may be nil, is a purge or a change of members.
func keepsEngine(w *service.Switch) bool { return w != nil && (w.Purge || w.ChangesMembers()) }

// noteSwitching adds the note "switching". In the text, "one" stands for an engine or an era.
func (e *examination) noteSwitching(node, text string) {
	what := "switching engines"
	if keepsEngine(e.Switch) {
		what = "beginning a new era"
	}
	e.add(service.Note, "switching", node, "the group is %s: %s", what, text)
}

// holdsSwitch continues a sentence about a replica with what a switch still needs of it, if anything. It
// also reports whether that needs only time.
func holdsSwitch(w *service.Switch, r *service.ReplicaStatus) (cause string, inOrder bool) {
	on, what := "on", "engine"
	if keepsEngine(w) {
		on, what = "in", "era"
	}
	switch entered := r.Era.ID == w.To.ID; {
	case entered && r.Era.Anchored:
		return "", true
	case !answers(r), entered && !r.Condition.Works():
		return describe(r), false
	case entered && r.SnapshotProgress >= 0:
		return fmt.Sprintf("is writing its first snapshot %s the new %s (%.1f MB so far)", on, what, float64(r.SnapshotProgress)/1e6), true
	case entered:
		return fmt.Sprintf("has no snapshot %s the new %s, and its node's log says why", on, what), false
	case r.Era.NextErr != "":
		return fmt.Sprintf("cannot start the new %s: %s", what, r.Era.NextErr), false
	case r.Era.Next != w.To.ID:
		return "has not started the new " + what, false
	case w.Decided:
		return fmt.Sprintf("is still %s the old %s", on, what), false
	}
	return "", true
}

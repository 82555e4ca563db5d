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
	}
	p := e.add(severity, "switch-slow", "", "the switch to %s has taken %s, and the group's members cannot change meanwhile: %s",
		to, took.Round(time.Second), strings.Join(causes, "; "))
	if !e.Switch.Decided {
		advise(p, "; '%s' cancels it", e.command("engine", "--cancel"))
	}
}

// holdsSwitch continues a sentence about a replica with what a switch still needs of it, if anything. It
// also reports whether that needs only time.
func holdsSwitch(w *service.Switch, r *service.ReplicaStatus) (cause string, inOrder bool) {
	switch entered := r.Era.ID == w.To.ID; {
	case entered && r.Era.Anchored:
		return "", true
	case !answers(r), entered && !r.Condition.Works():
		return describe(r), false
	case entered && r.SnapshotProgress >= 0:
		return fmt.Sprintf("is writing its first snapshot on the new engine (%.1f MB so far)", float64(r.SnapshotProgress)/1e6), true
	case entered:
		return "has no snapshot on the new engine, and its node's log says why", false
	case r.Era.NextErr != "":
		return "cannot start the new engine: " + r.Era.NextErr, false
	case r.Era.Next != w.To.ID:
		return "has not started the new engine", false
	case w.Decided:
		return "is still on the old engine", false
	}
	return "", true
}

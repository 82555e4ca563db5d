package health

import (
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// SkipShownFor is how long a command that its group has skipped by itself is a problem.
const SkipShownFor = time.Hour

// checkSkips tells of the newest such command, because the machine has a fault that somebody should mend.
func (e *examination) checkSkips() {
	var newest *service.ReplicaStatus
	for i := range e.Replicas {
		r := &e.Replicas[i]
		if r.LastSkip != nil && r.Clock.Sub(r.LastSkip.Time) < SkipShownFor && (newest == nil || r.LastSkip.Number > newest.LastSkip.Number) {
			newest = r
		}
	}
	if newest == nil {
		return
	}
	c := newest.LastSkip
	p := e.add(service.Warning, "skipped", "", "the group has skipped command %d at %s, because it threw: %s", c.Number, c.Time.UTC().Format(time.RFC3339), c.Exception)
	if c.File != "" {
		p.Text += "; node " + newest.Name + " has it in " + c.File
	}
	mention(p, "; fix the state machine, and run '%s'", e.upgradeCommand())
}

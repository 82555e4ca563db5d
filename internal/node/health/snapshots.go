package health

import (
	"strings"

	"github.com/diarchy/diarchy/framework/service"
)

// checkSnapshots makes one problem of all replicas whose machines cannot write their state. It quotes the first.
func (e *examination) checkSnapshots() {
	var failure *service.SnapshotFailure
	var nodes []string
	var entries int64
	for i := range e.Replicas {
		if r := &e.Replicas[i]; r.Machine.SnapshotFailure != nil && damageOf(r) == "" { // checkStates has the right advice for damage
			if failure == nil {
				failure = r.Machine.SnapshotFailure
			}
			nodes, entries = append(nodes, r.Name), max(entries, r.Between(r.Snapshot, r.Last))
		}
	}
	if failure == nil {
		return
	}
	p := e.add(service.Warning, "snapshots-fail", "", "snapshots and backups fail on %s, and the log has grown by %d entries: %s",
		strings.Join(nodes, ", "), entries, failure.Cause)
	if failure.Fatal {
		p.Text += "; each try costs a restart of the state machine"
	}
	mention(p, "; fix the state machine, and run '%s', as a last resort with --replay", e.upgradeCommand())
}

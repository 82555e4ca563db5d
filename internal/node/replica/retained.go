package replica

import (
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/calls"
	"github.com/diarchy/diarchy/internal/node/replica/internal/events"
	"github.com/diarchy/diarchy/internal/node/replica/internal/export"
	"github.com/diarchy/diarchy/internal/node/replica/internal/leases"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
	"github.com/diarchy/diarchy/internal/node/replica/internal/tail"
)

// retained is what a replica keeps for its clients beside the machine. It outlives the machine, so a replay must not
// add to it a second time. The applier writes to it, and the gate (gate.go) decides who may read it.
//
// The log alone determines the tail and the leases. They are right on every replica, and never go back (see isNew).
// Events and calls are the outputs of a machine, and are as wrong as that is. So a snapshot that is new to them replaces
// them wholly, and a rebuild makes every snapshot new to them (see lacksOutputs).
type retained struct {
	tail   *tail.Buffer
	leases leases.Table
	events *events.Ring
	emits  atomic.Bool // the machine has Capabilities.Events
	calls  *calls.Table
	feed   atomic.Pointer[export.Feed] // nil without a continuous backup
	// The events and calls have the outputs up to this position and this command. Only the applier uses these fields.
	outputsAt     engine.Position
	outputsNumber uint64
}

func newRetained(q QueueLimits) *retained {
	return &retained{tail: tail.New(q.TailBytes), events: events.NewRing(q.TailBytes), calls: calls.New()}
}

// lacksOutputs reports whether the events and calls have yet to get what happens at a position. It differs from
// isNew only in the replay after a rebuild.
func (r *retained) lacksOutputs(at engine.Position) bool { return at > r.outputsAt }

// reach notes that the applier has passed on the outputs up to a position and a command.
func (r *retained) reach(at engine.Position, number uint64) {
	if at >= r.outputsAt {
		r.outputsAt, r.outputsNumber = at, number
	}
}

// discardOutputs lets the next machine's snapshot and replay replace all events and calls. Until then the gate
// is closed.
func (x *execution) discardOutputs() {
	x.handle.On(life.Doubted)
	x.outputsAt, x.outputsNumber = 0, 0
}

// retainSnapshot is called when the applier has adopted a snapshot's sessions.
func (a *applier) retainSnapshot(info *statefile.Info, at engine.Position) error {
	if a.isNew(at) {
		a.leases.Replace(a.st.sessions)
		a.machineTimers.due.wake()
	}
	if a.lacksOutputs(at) {
		return a.calls.Replace(info.Calls)
	}
	return nil
}

// retainFrom is called when a machine has loaded the state at a position.
func (a *applier) retainFrom(at engine.Position) {
	if a.st.newestEvent.History = a.history; a.lacksOutputs(at) {
		a.events.RestartAt(a.st.newestEvent)
		a.retention.loadEvents(at)
	} else if at == a.outputsAt { // otherwise the replica has been further, and still has these events
		a.skipEvents()
	}
	a.endUnanswerable(at)
}

// retainHistory is called when a restore at a position has begun another history.
func (a *applier) retainHistory(at engine.Position) {
	a.st.newestEvent = service.AfterCommand(service.Token{Number: a.st.number})
	if !a.lacksOutputs(at) {
		return
	}
	a.skipEvents()
	if a.isDistrusted() { // the restore ends the quarantine
		_ = a.calls.Replace(nil) // no bytes, so no damage
	}
}

// retainSession is called for a session with a timeout that was opened at a position.
func (a *applier) retainSession(s *sessions.Session, at engine.Position) {
	if a.isNew(at) {
		a.leases.Add(s)
		a.machineTimers.due.wake()
	}
}

// releaseSession is called for a session that has ended at a position.
func (a *applier) releaseSession(id service.SessionID, at engine.Position) {
	if a.isNew(at) {
		a.leases.Remove(id)
	}
	if a.lacksOutputs(at) {
		a.calls.EndSession(id, a.endNow(service.SessionEnded))
	}
}

// releaseAllSessions is called when the table of sessions was emptied at a position.
func (a *applier) releaseAllSessions(at engine.Position) {
	if a.isNew(at) {
		a.leases.Replace(a.st.sessions)
	}
	if a.lacksOutputs(at) {
		a.calls.EndAll(a.endNow(service.SessionEnded))
	}
}

// endUnanswerable is called for a machine that takes over at a position. Without Capabilities.Callers, it will
// never answer the calls of the machine before it.
func (a *applier) endUnanswerable(at engine.Position) {
	if !a.opened.Capabilities.Callers && a.lacksOutputs(at) {
		a.calls.EndAll(a.endNow(service.Unknown))
	}
}

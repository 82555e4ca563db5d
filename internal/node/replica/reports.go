package replica

import (
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// This file has what a node asks a replica for its traces and its log of slow commands.

// PauseWithin returns what has held up the group's leader for most of the given time up to now. A follower knows only
// the pauses that all replicas make.
func (g *Group) PauseWithin(last time.Duration) service.Pause {
	h := &g.a.handle.Pauses
	if g.proposer.follows.Load() {
		return h.Within(last, service.PauseDeploy, service.PauseRestore, service.PauseTimers)
	}
	return h.Within(last, service.PauseDeploy, service.PauseRestore, service.PauseRestart, service.PauseSnapshot, service.PauseTimers)
}

// HasTypedCalls reports whether the state machine has declared fsm.Capabilities.TypedCalls.
func (g *Group) HasTypedCalls() bool {
	opened, _ := g.a.handle.OpenedAs()
	return opened.Capabilities.TypedCalls
}

// pause notes that commands wait, until its result is called.
func (s *shared) pause(cause service.PauseCause) (end func()) {
	s.handle.Pauses.Begin(cause)
	return func() { s.handle.Pauses.End(cause) }
}

package life

import (
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// A running machine's status can also show these two states, and service.MachineRewritten. They are not phases.
const (
	ShownSlow        = "slow"
	ShownQuarantined = "quarantined"
)

// Status returns the part of a machine's status that its life determines.
func (s *State) Status(c Call) service.MachineStatus {
	m := service.MachineStatus{Aside: s.aside, Skipping: s.skipping, Replay: s.replay, Since: s.since, Restarts: s.restarts}
	m.State, m.Err = s.shown(c)
	if s.lost != nil {
		m.Lost, m.LostAt = s.lost.Error(), s.lostAt
	}
	if s.halt != nil {
		m.Halted = &s.halt.HaltedCommand
	}
	return m
}

// shown returns the gravest thing that can be said of the machine.
func (s *State) shown(c Call) (state, why string) {
	switch {
	case s.cause != nil:
		return s.phase.String(), s.cause.Error()
	case s.phase != Running:
		return s.phase.String(), ""
	case s.replay.Rewrites():
		return service.MachineRewritten, s.replay.String()
	case s.quarantine != "":
		return ShownQuarantined, s.quarantine
	case c.Slow && c.Loads:
		return Starting.String(), "loading a backup"
	case c.Slow && c.Fired > 0:
		return ShownSlow, fmt.Sprintf("many timers are due: %d have fired in %s so far", c.Fired, c.Lasted.Round(time.Millisecond))
	case c.Slow:
		return ShownSlow, fmt.Sprintf("a call into the machine has lasted %s", c.Lasted.Round(time.Millisecond))
	}
	return Running.String(), ""
}

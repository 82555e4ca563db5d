package life

import (
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// An Event is something that has happened to a replica's machine. The zero value is none, and changes nothing.
type Event uint8

// The events. Lost, ReachedHalt and SkipBegan need a cause, and the others ignore it.
const (
	_ Event = iota

	// The way up.
	Started  // the applier begins to load a state into a new machine
	Loaded   // the machine has the state, and the replay begins
	Served   // queries can reach the machine
	CaughtUp // the replay has come as far as it must

	// The ways down.
	Withdrawn    // queries can no longer reach the machine
	Lost         // the machine has died, has hung, or could not start
	FoundNoState // no machine can start until the replica is given a state
	Closed       // the replica is closed

	// Commands that crash the machine.
	ReachedHalt // the machine has come to the command that it may not execute
	Resumed     // the group has decided about that command, or a retry is due
	SkipBegan   // the machine has thrown, and another is to go on without the command
	SkipEnded   // the next machine has passed the command, or no decision has come

	// The node's memory.
	AskedAside // the node wants the machine closed
	StoodAside // the applier closes it
	AskedBack  // the node has room for it again

	// Trust.
	Doubted       // what the replica retains may be wrong, until a machine has caught up
	MetNewProgram // a program that has not run this log before must be audited before it serves
	Rebuilt       // the newest snapshot is now another replica's state
	DataRewritten // a durable machine's own data is from a replay that has changed the past
	DataReplaced  // a machine has started without that data

	events // their number
)

// On returns the state after an event. Every event is defined in every state.
func (s *State) On(e Event, cause error, now time.Time) *State {
	next := *s
	next.take(e, cause, now)
	return &next
}

func (s *State) take(e Event, cause error, now time.Time) {
	switch e {
	case Started:
		s.enter(Starting, nil, now)
	case Loaded:
		s.lacksState = false
		s.enter(Replaying, nil, now)
	case Resumed:
		s.enter(Replaying, nil, now)
	case CaughtUp:
		if s.phase == Replaying {
			s.enter(Running, nil, now)
		}
	case Served, Withdrawn:
		s.serving = e == Served
	case Lost:
		if s.phase != Down && s.phase != Stopped {
			s.countRestart(cause, now)
		}
		s.enter(Down, cause, now)
	case FoundNoState: // the machine is not to blame, so this is no failure
		s.lacksState = true
		s.enter(Starting, nil, now)
	case Closed:
		s.enter(Stopped, nil, now)
	case ReachedHalt:
		s.enter(Halted, cause, now)
	case SkipBegan: // not Down, so requests wait for the next machine; but not for one that follows a lost one
		s.countRestart(cause, now)
		s.enter(Starting, nil, now)
		s.skipping = s.phase == Starting && !s.failed
	case SkipEnded:
		s.skipping = false
	case AskedAside, AskedBack:
		s.leaving = e == AskedAside
	case StoodAside:
		s.enter(Down, ErrAside, now)
		s.aside, s.lacksState = s.phase == Down, false
	case Doubted:
		s.doubt()
	case MetNewProgram:
		s.doubt()
		s.enter(Replaying, nil, now)
	case Rebuilt:
		s.ignoresData = true
		if !s.leaving { // otherwise it only stores the state
			s.enter(Starting, nil, now)
		}
	case DataRewritten, DataReplaced:
		s.ignoresData = e == DataRewritten
	}
}

// enter is the only place that sets the phase. It also ends what cannot outlast the change.
func (s *State) enter(p Phase, cause error, now time.Time) {
	if s.phase == Stopped {
		return
	}
	s.phase, s.cause, s.since = p, cause, now
	switch p {
	case Running:
		s.aside, s.failed, s.unproven = false, false, false
	case Down:
		s.aside, s.skipping, s.failed = false, false, true
	case Halted, Stopped:
		s.aside, s.skipping = false, false
	}
}

func (s *State) countRestart(cause error, now time.Time) {
	s.restarts++
	s.lost, s.lostAt = cause, now
}

func (s *State) doubt() {
	s.unproven = true
	s.doubts++
}

// The findings below are made by other packages. They outlast every phase, until they are withdrawn.

// WithQuarantine returns the state in which the log has quarantined the replica for a reason. "" ends the quarantine.
func (s *State) WithQuarantine(why string) *State {
	next := *s
	next.quarantine = why
	return &next
}

// WithReplay returns the state with an audit's finding, or with none. The finding must not be modified.
func (s *State) WithReplay(found *service.Replay) *State {
	next := *s
	next.replay = found
	return &next
}

// WithHalt returns the state in which a command is known to crash the machine, or none is.
func (s *State) WithHalt(h *Halt) *State {
	next := *s
	next.halt = h
	return &next
}

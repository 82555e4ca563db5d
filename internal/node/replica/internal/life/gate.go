package life

import (
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// A Request is a way in which something that a replica has executed leaves it. A watch consists of queries
// and a follower of events.
type Request uint8

// The requests.
const (
	Query    Request = iota
	Capture          // a backup, a checksum, or the state for a trial or for another replica
	Snapshot         // a capture that takes the place of the replica's snapshot and log
	Follower         // events, later answers, a tail, or a wait for a command
	Export           // an export, or the backup of a machine that an upgrade has replaced
)

var (
	// ErrAside is the cause of the phase Down while the replica stands aside.
	ErrAside = errors.New("the replica stands aside until its node has the memory for the group's state")
	// ErrAskAnother says the same, with a code with which nodes and clients turn to another replica.
	ErrAskAnother = engine.ErrNotLeader.Because("%s", ErrAside)
	// ErrSkipping is returned as it is, because reads compare with it: they wait for the next machine.
	ErrSkipping error = engine.ErrMachineDown.Because("this replica's machine is starting again, to skip a command")

	errUnproven = engine.ErrNotLeader.Because(
		"this replica was quarantined or rebuilt or has a new program, and its machine has not caught up yet")
	errNewBuildHalted = engine.ErrMachineDown.Because(
		"a new program has crashed on this replica's log, and its snapshot would replace what the former build needs: put that build back")
)

// Refusal returns why the replica may not answer a request, or nil. It is always an error that means "did not
// happen". A Follower gets ErrNotLeader, with which nodes turn to another replica.
func (s *State) Refusal(r Request) error { return s.refusal(r, s.unproven) }

// A Pass is for an answer that takes time to collect. Take it before the first look at the replica, and check it
// after the last: then no quarantine and no rebuild has come in between.
type Pass struct {
	request Request
	doubts  uint64
}

// PassFor returns a pass, whether or not the request is refused now.
func (s *State) PassFor(r Request) Pass { return Pass{r, s.doubts} }

// RefusalOf is Refusal for a pass from this state or an earlier one.
func (s *State) RefusalOf(p Pass) error {
	return s.refusal(p.request, s.unproven || s.doubts != p.doubts)
}

func (s *State) refusal(r Request, unproven bool) error {
	switch r {
	case Follower: // it reads what the replica has retained, and needs no machine
		if s.leaving || s.aside {
			return ErrAskAnother
		}
		return s.distrust(unproven)
	case Export: // it needs no running machine, but has a state that one has written
		return OnlyHere(s.distrust(unproven))
	case Snapshot:
		if s.phase == Halted && s.halt != nil && s.halt.ByNewBuild {
			return errNewBuildHalted
		}
		return s.refusal(Capture, unproven)
	case Capture:
		if s.aside {
			return OnlyHere(ErrAskAnother)
		}
	}
	switch runs := s.phase == Running || s.phase == Halted; {
	case runs && s.IsDistrusted():
		return OnlyHere(s.distrust(unproven))
	case runs && s.serving:
		return nil
	case s.phase == Running:
		return engine.ErrMachineDown.Because("this replica's machine is restoring another state")
	case s.aside:
		return ErrAskAnother
	case s.phase == Stopped:
		return engine.ErrStopped
	case s.skipping:
		return ErrSkipping
	case s.cause != nil:
		return engine.ErrMachineDown.Because("this replica's machine is down: %s; the replica still stores and votes", s.cause)
	}
	return engine.ErrMachineDown.Because("this replica's machine is %s", s.phase)
}

// IsDistrusted reports whether the replica's results are known to differ from the group's: the log has quarantined it,
// or a new program has rewritten its past.
func (s *State) IsDistrusted() bool { return s.quarantine != "" || s.replay.Rewrites() }

// distrust returns why what the replica has executed may differ from the group's, or nil.
func (s *State) distrust(unproven bool) error {
	switch {
	case s.replay.Rewrites():
		return engine.ErrNotLeader.Because("this replica does not serve: %s; 'diarchy group status' shows the ways out", s.replay)
	case s.quarantine != "":
		return engine.ErrNotLeader.Because("this replica is quarantined: %s", s.quarantine)
	case unproven:
		return errUnproven
	}
	return nil
}

// OnlyHere turns a refusal, or nil, into one for a request that no other replica can answer in this one's place.
func OnlyHere(refusal error) error {
	if refusal == nil {
		return nil
	}
	return engine.ErrMachineDown.Because("%s", engine.AsError(refusal).Message)
}

// A Call is the call into the machine that is under way, as the replica has measured it. The zero value is none.
// It is no part of the State, because it changes with every batch.
type Call struct {
	Lasted time.Duration
	Slow   bool // it has lasted longer than whoever asks would like
	Hangs  bool // it has lasted longer than the others wait for a skip
	Loads  bool // it loads a backup. That takes its time, and says nothing against the machine
	Fired  int  // how many timers have fired in it
}

// IsSound reports whether the machine runs and is trusted, however slow it is. Only then does the replica take
// snapshots by itself.
func (s *State) IsSound() bool { return s.phase == Running && !s.IsDistrusted() }

// IsHealthy reports whether the replica can execute commands now.
func (s *State) IsHealthy(c Call) bool { return s.IsSound() && !c.Slow }

// MayLead is like IsHealthy, but also true during a skip in which the machine does not hang. The other replicas
// skip too, so none of them would do better.
func (s *State) MayLead(c Call) bool {
	return s.IsHealthy(c) || s.skipping && !c.Hangs && !s.IsDistrusted()
}

// IsFailing reports whether the machine cannot answer the commands it was given. A machine
// that is restoring a state is not failing: it will answer afterwards.
func (s *State) IsFailing(c Call) bool { return s.failed || s.phase == Running && c.Slow && !c.Loads }

// IsLoading reports whether the machine starts or replays, and is worth waiting for. A machine that follows a lost one
// is not, because it may be lost again.
func (s *State) IsLoading() bool { return s.phase.loads() && !s.failed }

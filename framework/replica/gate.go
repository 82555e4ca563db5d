package replica

import (
	"context"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// This file is the gate: it alone decides whether this replica may answer. There are two questions. Can what the
// replica has executed be trusted (condition.refusal)? And, if an answer must include all that the group has
// acknowledged, does the replica speak for the group (confirmLeader)?

// A request is a way in which something that a replica has executed leaves it. A watch consists of queries
// and a follower of events.
type request uint8

const (
	forQuery    request = iota
	forCapture          // a backup, a snapshot, a checksum, or the state for a trial or for another replica
	forFollower         // events, later answers, a tail, or a wait for a command
	forExport           // an export, or the backup of a machine that an upgrade has replaced
)

// condition is all that the gate knows of a replica.
type condition struct {
	phase       phase
	err         error  // why the machine is down
	serving     bool   // a machine is attached, and has its state
	quarantined string // why the replica is quarantined, "" while it is not
	// replay is what the replica's last replay has found, or nil. A new program may have rewritten the past.
	replay   *service.Replay
	leaving  bool // the replica must stand aside, even if its machine still runs
	skipping bool // the machine is started again in order to skip a command
	aside    bool // the replica has stood aside, and no machine has run or failed since
	// unproven: the replica was rebuilt, was quarantined when it last stopped, or has a new program, and no machine has caught up since.
	unproven bool
}

var errUnproven = engine.ErrNotLeader.Because("this replica was quarantined or rebuilt or has a new program, and its machine has not caught up yet")

// errSkipping is returned as it is, because reads compare with it: they wait for the next machine.
var errSkipping error = engine.ErrMachineDown.Because("this replica's machine is starting again, to skip a command")

// refusal returns why a replica may not answer a request, or nil. It is always an error that means "did not
// happen". A follower gets ErrNotLeader, with which nodes turn to another replica.
func (c condition) refusal(r request) error {
	switch r {
	case forFollower: // it reads what the replica has retained, and needs no machine
		if c.leaving || c.aside {
			return errAskAnother
		}
		return c.distrust()
	case forExport: // it needs no running machine, but has a state that one has written
		return onlyHere(c.distrust())
	case forCapture:
		if c.aside {
			return onlyHere(errAskAnother)
		}
	}
	switch runs := c.phase == phaseRunning || c.phase == Halted; {
	case runs && (c.quarantined != "" || c.replay.Rewrites()):
		return onlyHere(c.distrust())
	case runs && c.serving:
		return nil
	case c.phase == phaseRunning:
		return engine.ErrMachineDown.Because("this replica's machine is restoring another state")
	case c.aside:
		return errAskAnother
	case c.phase == phaseStopped:
		return engine.ErrStopped
	case c.skipping:
		return errSkipping
	case c.err != nil:
		return engine.ErrMachineDown.Because("this replica's machine is down: %s; the replica still stores and votes", c.err)
	}
	return engine.ErrMachineDown.Because("this replica's machine is %s", c.phase)
}

// distrust returns why what the replica has executed may differ from the group's, or nil.
func (c condition) distrust() error {
	switch {
	case c.replay.Rewrites():
		return engine.ErrNotLeader.Because("this replica does not serve: %s; 'diarchy group status' shows the ways out", c.replay)
	case c.quarantined != "":
		return engine.ErrNotLeader.Because("this replica is quarantined: %s", c.quarantined)
	case c.unproven:
		return errUnproven
	}
	return nil
}

// onlyHere turns a refusal, or nil, into one for a request that no other replica can answer in this one's place.
func onlyHere(refusal error) error {
	if refusal == nil {
		return nil
	}
	return engine.ErrMachineDown.Because("%s", engine.AsError(refusal).Message)
}

// checkGate returns why this replica may not answer a request now, or nil.
func (s *shared) checkGate(r request) error { return s.passFor(r).check() }

// A pass is for an answer that takes time to collect. Take it before the first look at the replica, and check it
// after the last: then no quarantine and no rebuild has come in between.
type pass struct {
	replica  *shared
	request  request
	rebuilds uint64
}

func (s *shared) passFor(r request) pass {
	_, rebuilds := s.state.condition()
	return pass{s, r, rebuilds}
}

func (p pass) check() error {
	c, rebuilds := p.replica.state.condition()
	c.leaving, c.unproven = p.replica.aside.Load(), c.unproven || rebuilds != p.rebuilds
	return c.refusal(p.request)
}

// confirmLeader returns a position that includes every command that was answered before the call. It needs no machine.
// A quorum confirms this leader. But the members that a recovery has left behind may be a quorum too, so the node
// must vouch for the replica first.
func (s *shared) confirmLeader(ctx context.Context) (engine.Position, error) {
	if _, ok := s.cfg.now(); !ok {
		return 0, s.notYet()
	}
	return s.consensus.awaitReadIndex(ctx)
}

// notYet is the refusal while GroupConfig.ClusterTime forbids requests.
func (s *shared) notYet() error {
	if err := s.consensus.mustLead(); err != nil {
		return err
	}
	return engine.ErrNotLeader.Because("this node must first hear from the others that its clock is right and that the group was not recovered without it; "+
		"retry, and if this lasts see 'diarchy group status %s'", s.cfg.Identity.Name)
}

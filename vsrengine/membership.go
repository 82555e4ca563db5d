package vsrengine

import (
	"context"
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// changeRetry is the pause before a membership change is retried. The protocol core
// refuses a change while it is busy, and drops a promotion if the learner does not catch
// up in time.
const changeRetry = 20 * time.Millisecond

// changeStartTimeout is how long Change retries while the core refuses to begin the change. Then
// Change returns the core's error, and the membership has not changed.
const changeStartTimeout = 5 * time.Second

// Change implements engine.Engine.
func (e *replica) Change(ctx context.Context, change engine.Change, basedOn uint64) error {
	release, err := e.BeginChange()
	if err != nil {
		return err
	}
	defer release()
	begun := false
	for start := time.Now(); ; {
		var done bool
		var refused error
		err := e.runInLoop(func() (err error) {
			done, refused = e.tryChange(change, basedOn)
			return nil
		})
		switch {
		case err != nil && begun:
			return engine.ErrMaybe.Because("the replica stopped during the membership change")
		case err != nil:
			return err
		case done:
			return nil
		case refused == nil:
			begun = true
		case errors.Is(refused, engine.ErrNotLeader) && begun:
			return engine.ErrMaybe.Because("leadership was lost during the membership change: check the membership")
		case !retriable(refused) && begun:
			return engine.ErrMaybe.Because("the membership has changed in another way meanwhile: check it")
		case !retriable(refused) || !begun && time.Since(start) > changeStartTimeout:
			return refused
		}
		switch err := e.sleep(ctx, changeRetry); {
		case err == nil:
		case errors.Is(err, engine.ErrStopped):
			return engine.ErrMaybe.Because("the replica stopped during the membership change")
		case begun:
			return engine.ErrMaybe.Because("the membership change was not committed in time; it may still be: %v", err)
		default:
			return engine.ErrDeadline.Because("the membership change could not start in time: %v", refused)
		}
	}
}

func retriable(err error) bool {
	return errors.Is(err, engine.ErrBusy) || errors.Is(err, engine.ErrNotCaughtUp) || errors.Is(err, engine.ErrChangeInProgress)
}

// tryChange asks the protocol core for a change. It returns true if the node already has
// the wanted role. Only the loop may call it.
func (e *replica) tryChange(change engine.Change, basedOn uint64) (done bool, err error) {
	st := e.core.Status()
	id := replicaID(change.Node)
	now := st.Members.Role(id)
	role := roleAfter(change.Op)
	if now == role {
		e.refreshStatus() // the caller's next look at the status must show the change
		return true, nil
	}
	switch {
	case basedOn != 0 && basedOn != membershipID(&st.Members):
		return false, engine.ErrMembershipChanged
	case !st.Serving:
		return false, e.notLeader("")
	case change.Op == engine.AddLearner && now != 0, change.Op == engine.Promote && now == 0, change.Op == engine.Demote && now == 0:
		return false, engine.ErrConflict.Because("%s does not fit the present role of node %s: check the membership", change.Op, change.Node)
	case change.Op == engine.Promote && st.Members.Voters() >= vsr.VotersMax:
		return false, engine.ErrConflict.Because("a group on vsr has at most %d voters: remove or demote one first", vsr.VotersMax)
	}
	if !e.journal.Admits((len(st.Members.Members) + 1) * memberBytesMax) {
		return false, engine.ErrBusy.Because("the log is reserving room on the disk; try again")
	}
	for _, m := range st.Members.Members {
		if m.ID == id && m.Name != string(change.Node) {
			return false, engine.ErrConflict.Because("nodes %s and %s have the same hash: give one of them a new id", m.Name, change.Node)
		}
	}
	return false, e.changeError(e.core.Change(id, role, string(change.Node), st.Members.Lineage))
}

// memberBytesMax is the largest size of a member in the entry of a membership change.
const memberBytesMax = 300

func roleAfter(op engine.ChangeOp) vsr.Role {
	switch op {
	case engine.AddLearner, engine.Demote:
		return vsr.Learner
	case engine.Promote:
		return vsr.Voter
	}
	return 0
}

func (e *replica) changeError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, vsr.ErrNotPrimary):
		return e.notLeader("")
	case errors.Is(err, vsr.ErrBusy):
		return engine.ErrBusy.Because("the leader is still committing what it took over from its predecessor; try again")
	case errors.Is(err, vsr.ErrChanging):
		return engine.ErrChangeInProgress
	case errors.Is(err, vsr.ErrBasedOn):
		return engine.ErrMembershipChanged
	case errors.Is(err, vsr.ErrBehind):
		return engine.ErrNotCaughtUp.Because("%s", err)
	}
	return engine.ErrConflict.Because("%s", err)
}

// Transfer implements engine.Engine.
func (e *replica) Transfer(ctx context.Context, to engine.NodeID) error {
	release, err := e.BeginChange()
	if err != nil {
		return err
	}
	defer release()
	var view vsr.View
	var timeout time.Duration
	if err := e.runInLoop(func() (err error) {
		timeout = e.transferTimeout()
		view, err = e.handOver(to)
		return err
	}); err != nil {
		return err
	}
	limit := time.NewTimer(timeout)
	defer limit.Stop()
	for {
		changed := e.Changed()
		s := e.Status()
		switch {
		case s.Err != nil || s.Role == engine.RoleStopped:
			return e.WhyStopped()
		case s.Leader != "" && s.Leader != e.conf.Self:
			return nil
		case s.Role == engine.RoleLeader && s.Term > termOf(view):
			return engine.ErrNotCaughtUp.Because("this replica was elected again: leadership stayed here")
		}
		select {
		case <-changed:
		case <-limit.C:
			return engine.ErrNotCaughtUp.Because("no other replica took over in time: this replica still leads, or will again")
		case <-ctx.Done():
			return engine.ErrMaybe.Because("the hand-over is still in progress: %v", ctx.Err())
		case <-e.Stopping():
			return e.WhyStopped()
		}
	}
}

// transferTimeout is how long a hand-over may take. It is several view change timeouts
// long: the core first waits for up to one timeout until the chosen voter has the whole
// log, and the view change itself may need a second attempt. Both wait for writes. Only the loop may call it.
func (e *replica) transferTimeout() time.Duration {
	return time.Duration(6*e.set.core().ViewChangeTicks)*tick + 2*e.set.loss + 10*e.writes.Expected()
}

// handOver makes the protocol core hand leadership over. Only the loop may call it.
func (e *replica) handOver(to engine.NodeID) (vsr.View, error) {
	if !e.leading {
		return 0, e.notLeader("")
	}
	id := replicaID(to)
	if to == "" {
		id = e.bestVoter()
	}
	switch err := e.core.Transfer(id); {
	case errors.Is(err, vsr.ErrTarget) && to == "":
		return 0, engine.ErrConflict.Because("there is no other voter to hand over to")
	case errors.Is(err, vsr.ErrTarget):
		return 0, engine.ErrConflict.Because("node %s cannot lead: it is not another voter of this group", to)
	case errors.Is(err, vsr.ErrBusy):
		return 0, engine.ErrChangeInProgress
	case err != nil:
		return 0, e.notLeader("")
	}
	return e.where.View, nil
}

// bestVoter returns the most up-to-date voter among those that answered lately.
func (e *replica) bestVoter() (best vsr.ID) {
	e.peerStates = e.core.Peers(e.peerStates[:0])
	match, silent := vsr.Position(0), ^uint64(0)
	for _, p := range e.peerStates {
		if p.Role != vsr.Voter {
			continue
		}
		lately := p.Silent <= e.set.suspectN
		if best == 0 || lately && (silent > e.set.suspectN || p.Match > match) {
			best, match, silent = p.ID, p.Match, p.Silent
		}
	}
	return best
}

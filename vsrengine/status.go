package vsrengine

import (
	"errors"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// Status implements engine.Engine. It returns the status that the loop stored last,
// with the current positions of the oldest entry and of the newest snapshot.
func (e *replica) Status() engine.Status {
	e.mu.Lock()
	s := e.status
	e.mu.Unlock()
	e.addHang(&s)
	e.addContacts(&s)
	s.First = engine.Position(e.applied.oldest())
	if snap := e.snapshots.Load(); snap != nil {
		s.Snapshot = engine.Position(snap.Next - 1)
	}
	return s
}

// updateStatus stores the present state for Status. The costly parts are recomputed only if the
// phase, the view or the role has changed, or if this replica began or ceased to lead.
func (e *replica) updateStatus() {
	w := e.core.Where()
	old := e.where
	e.where = w
	if w.Phase == vsr.Halted && !e.HasStopped() {
		e.Stop(haltCause(e.core.Status()))
	}
	leading := w.Serving && e.mayLead()
	switch {
	case w.Phase != old.Phase, w.View != old.View, w.Serving != old.Serving, w.Role != old.Role, leading != e.leading:
		e.refreshStatus()
	default:
		e.mu.Lock()
		e.setPositions(&e.status)
		e.mu.Unlock()
	}
	e.failPendingIfViewEnded()
}

// mayLead reports whether a serving primary counts as the leader. The framework trusts a leader's log to be complete.
func (e *replica) mayLead() bool { return e.stalled == 0 && e.core.IsAccepted() }

// haltCause returns why the core has halted.
func haltCause(st vsr.Status) error {
	if st.Contradicted {
		return engine.Contradicted(errors.New(st.Trouble))
	}
	return forgotError{errors.New(st.Trouble)}
}

// setPositions fills in the log positions. The caller holds mu.
func (e *replica) setPositions(s *engine.Status) {
	s.Last = engine.Position(e.where.Last)
	s.Commit = max(e.status.Commit, engine.Position(e.appliedThrough)) // it must never decrease
	// A backup can lack ops below its head, as behind a link that loses long packets. It must not report its head
	// then, or it would count as current.
	if w := &e.where; w.Commit >= w.Head && (w.Primary == e.id || w.Firm >= w.Head) {
		s.Commit = max(s.Commit, s.Last)
	}
	s.Last = max(s.Last, s.Commit)
	s.Unused = s.Last == 0 && e.where.Head > 0 // its log has only changes of members
	s.LeaderContact = e.primaryContact
	if s.Role == engine.RoleLeader {
		s.LeaderContact = e.now
	}
}

// refreshStatus recomputes the whole status, and wakes the callers that wait for a
// change of it. It also decides whether this replica accepts proposals and reads.
func (e *replica) refreshStatus() {
	st := e.core.Status()
	if m := &st.Members; m.Lineage != e.lineage {
		e.learnNodes(m, len(e.members.Members) == 0)
		if len(e.members.Members) > 0 && !m.Follows(e.lineage) {
			e.forgetStarts()
		}
		e.lineage, e.members = m.Lineage, membershipOf(m)
	}
	if st.Disputed != 0 && e.disputed == 0 && !st.Contradicted {
		e.log.Warn("this replica does not follow a leader whose log lacks a committed entry", "op", st.Disputed)
	}
	e.disputed = st.Disputed
	e.leading = st.Serving && e.mayLead() && !e.HasStopped()
	s := engine.Status{Role: e.roleOf(&st), Term: termOf(st.View), Membership: e.members, Warning: e.warning(&st)}
	s.AwaitsRepair = st.Phase == vsr.RecoveringHead
	switch {
	case s.Role == engine.RoleLeader:
		s.Leader = e.conf.Self
		s.Handed = e.handedOver != 0 && e.handedOver == st.View
		s.Peers = e.progress()
	case e.follows(&st) && e.silence() < e.set.leaderGoneAfter():
		s.Leader = e.nodes[st.Primary]
	}
	if cause := e.Cause(); cause != nil {
		s.Err = e.Failure()
		s.Forgot = errors.As(cause, &forgotError{})
		s.Warning = ""
	}
	if e.trace != nil {
		e.trace.onStatus(&s, st.Primary == e.id)
	}
	if s.Role == engine.RoleLeader {
		e.setRefusal(nil) // first, because a caller may propose as soon as it sees the role
	}
	e.mu.Lock()
	e.setPositions(&s)
	e.status = s
	e.mu.Unlock()
	e.NotifyChanged(&s)
	if s.Role != engine.RoleLeader {
		e.setRefusal(e.notLeader("")) // last, so that a refused caller finds the new status
	}
}

func (e *replica) roleOf(st *vsr.Status) engine.Role {
	switch {
	case e.HasStopped():
		return engine.RoleStopped
	case e.leading:
		return engine.RoleLeader
	case st.Role != vsr.Voter:
		return engine.RoleLearner
	case st.Phase != vsr.Normal:
		return engine.RoleCandidate
	}
	return engine.RoleFollower
}

// warning returns a description of the replica's trouble; "" if there is none.
func (e *replica) warning(st *vsr.Status) string {
	switch {
	case e.stalled > 0:
		return fmt.Sprintf(engine.WarningDiskHangs+" for %s", e.stalled.Round(100*time.Millisecond))
	case e.full:
		return engine.WarningDiskFull + ": nothing more is stored here until there is room"
	case e.refused > e.appliedThrough:
		return engine.WarningNoRoomForSnapshot
	case st.Phase == vsr.Retired:
		return engine.WarningNotMember + ": " + st.Trouble
	case st.Trouble == "" && st.Damaged && len(st.Members.Members) == 1:
		return "entries of the log are damaged on this disk, and no other replica has a copy"
	case st.Trouble == "" && st.Damaged && st.Phase != vsr.Normal && e.silence() >= e.set.leaderGoneAfter():
		return "entries of the log are damaged on this disk, and the replicas that answer cannot replace them: start the group's other replicas; if none has a good copy, recover the group from the best one"
	case st.Trouble == "" && e.follows(st) && e.silence() >= e.set.leaderGoneAfter():
		return fmt.Sprintf("the leader has been silent for %s, and too few replicas agree on that to elect another: this one is "+engine.WarningNoQuorum, e.silence().Round(time.Second))
	}
	return st.Trouble
}

// follows reports whether another replica is the primary of the present view.
func (e *replica) follows(st *vsr.Status) bool { return st.Phase == vsr.Normal && st.Primary != e.id }

// silence is the time since this replica last heard from the primary.
func (e *replica) silence() time.Duration {
	if e.primaryContact.IsZero() {
		return e.now.Sub(e.begun)
	}
	return e.now.Sub(e.primaryContact)
}

// setRefusal refuses proposals and reads with the given error, or accepts them if it is nil.
func (e *replica) setRefusal(why *engine.Error) {
	if why == nil && e.refusal == nil || why != nil && e.refusal != nil && *why == *e.refusal {
		return
	}
	e.refusal = why
	if why == nil {
		e.Inbox.Open()
		e.Reads.Open()
	} else {
		e.Inbox.Refuse(why)
		e.refuseReads(why)
	}
}

func (e *replica) notLeader(why string) *engine.Error {
	e.mu.Lock()
	s := e.status
	e.mu.Unlock()
	return e.NotLeader(&s, why)
}

func (e *replica) progress() []engine.PeerProgress {
	e.peerStates = e.core.Peers(e.peerStates[:0])
	out := make([]engine.PeerProgress, 0, len(e.peerStates))
	for _, p := range e.peerStates {
		x := engine.PeerProgress{Node: e.nodes[p.ID], Match: engine.Position(p.Match)}
		if k := e.peers[p.ID]; k != nil {
			x.Contact, x.Transferred = k.heard, k.fetched
		}
		out = append(out, x)
	}
	return out
}

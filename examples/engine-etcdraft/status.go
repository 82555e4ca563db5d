package etcdraft

import (
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"
)

// Status implements engine.Engine. It returns the status that publishStatus has stored, with
// current values for the log and the snapshot.
func (e *replica) Status() engine.Status {
	e.mu.Lock()
	s := e.status
	e.mu.Unlock()
	first, last := e.disk.bounds()
	s.First, s.Last = engine.Position(first), max(engine.Position(last), s.Commit)
	if newest := e.snaps.newest.Load(); newest != nil {
		s.Snapshot = newest.Position
	}
	return s
}

// publishStatus updates the status. After the start, only the goroutine that owns raft calls it.
func (e *replica) publishStatus() {
	l := &e.loop
	b := l.node.BasicStatus()
	m := e.membership()
	self, member := m.Find(e.conf.Self)
	if l.term != 0 {
		l.heard = time.Now()
	} else if t := l.contacts[b.Lead]; t.After(l.heard) {
		l.heard = t // without a leader, t is zero and the last contact stays
	}
	s := engine.Status{
		Term: engine.Term(b.GetTerm()), Commit: engine.Position(b.GetCommit()), Membership: m,
		Leader: e.net.name(b.Lead), LeaderContact: l.heard,
	}
	switch {
	case l.term != 0:
		s.Role, s.Peers, s.Handed = engine.RoleLeader, e.peers(), b.GetTerm() == l.handedTerm
	case !member || self.Suffrage == engine.Learner:
		s.Role = engine.RoleLearner
	case b.RaftState == raft.StateCandidate || b.RaftState == raft.StatePreCandidate:
		s.Role = engine.RoleCandidate
	}
	if s.Role != engine.RoleLeader && s.Leader == e.conf.Self {
		s.Leader = "" // its leadership ended, but raft has not noticed yet
	}
	switch {
	case l.stalled > 0:
		s.Warning = fmt.Sprintf("a storage call has not returned for %s", l.stalled.Round(100*time.Millisecond))
	case !member && len(m.Members) > 0:
		s.Warning = "this replica is not a member of the group: it was removed, or not added yet"
	}
	if e.storeStatus(s) {
		e.updateAdmission(&s)
	}
}

// showStopped updates the status of a stopped replica.
func (e *replica) showStopped() {
	e.mu.Lock()
	s := e.status
	e.mu.Unlock()
	if cause := e.Cause(); cause != nil {
		s.Err = engine.ErrStopped.Because("%v", cause)
	}
	s.Role, s.Leader, s.Warning, s.Peers = engine.RoleStopped, "", "", nil
	e.storeStatus(s)
}

// storeStatus stores a status. It returns whether the status has changed.
func (e *replica) storeStatus(s engine.Status) bool {
	e.mu.Lock()
	e.status = s
	e.mu.Unlock()
	return e.NotifyChanged(&s)
}

// updateAdmission accepts proposals and reads on a leader, and refuses them on other replicas.
func (e *replica) updateAdmission(s *engine.Status) {
	if s.Role == engine.RoleLeader {
		e.Inbox.Open()
		e.Reads.Open()
	} else {
		why := e.notLeader("")
		e.Inbox.Refuse(why)
		e.Reads.Refuse(why)
	}
}

func (e *replica) notLeader(why string) *engine.Error {
	e.mu.Lock()
	s := e.status
	e.mu.Unlock()
	return e.NotLeader(&s, why)
}

func (e *replica) peers() (out []engine.PeerProgress) {
	e.loop.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		if id != e.id {
			out = append(out, engine.PeerProgress{Node: e.net.name(id), Match: engine.Position(p.Match), Contact: e.loop.contacts[id]})
		}
	})
	return out
}

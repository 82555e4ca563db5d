package raftengine

import (
	"cmp"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/journallog"
	"github.com/hashicorp/raft"
)

// Status implements engine.Engine. It reads no disk.
func (e *replica) Status() engine.Status {
	r := e.raft.Load()
	first, last := e.store.bounds()
	through, n := e.fsm.through.Load(), e.set.numbering
	s := engine.Status{
		Role:          e.role(r),
		Term:          engine.Term(e.store.term.Load()),
		Last:          n.through(max(last, e.snaps.Newest().Index)),
		Commit:        n.through(max(min(r.CommitIndex(), e.store.durableIndex()), through)),
		First:         n.at(first, 0),
		PerEntry:      int(n),
		Snapshot:      n.through(e.snaps.Newest().Index),
		Membership:    e.confs.membership(),
		LeaderContact: e.trans.idle.LeaderContact(r),
	}
	s.Err = e.Failure()
	s.Warning = cmp.Or(e.warning(s.Membership), e.healer.LostEnd.Warning())
	if e.refused.Load() > through {
		s.Warning = engine.WarningNoRoomForSnapshot
	}
	if e.trans.silent.Load() {
		s.Warning = warningUnheard
	}
	age, hangs := e.store.watch.stalledFor()
	if hangs {
		s.Warning = fmt.Sprintf(engine.WarningDiskHangs+" for %s", age.Round(100*time.Millisecond))
		if l, ok := e.disk.(*journallog.Log); ok && l.Stats().Full {
			s.Warning = engine.WarningDiskFull + ": this replica stores nothing until there is room, and then goes on by itself"
		}
	}
	switch s.Role {
	case engine.RoleLeader:
		s.Leader = engine.NodeID(e.id)
		s.LeaderContact = time.Now()
		s.Handed = e.trans.handed.Load() == uint64(s.Term)
		e.addPeers(&s)
	case engine.RoleStopped:
		s.Warning = ""
	default:
		if _, leader := r.LeaderWithID(); leader != e.id {
			s.Leader = engine.NodeID(leader)
		}
	}
	return s
}

func (e *replica) role(r *raft.Raft) engine.Role {
	if e.HasStopped() {
		return engine.RoleStopped
	}
	switch r.State() {
	case raft.Leader:
		if !e.store.watch.isStalled() && !e.trans.silent.Load() {
			return engine.RoleLeader
		}
	case raft.Candidate:
		return engine.RoleCandidate
	}
	if c, _ := e.confs.latest(); !isVoter(c.conf, e.id) {
		return engine.RoleLearner
	}
	return engine.RoleFollower
}

func isVoter(c raft.Configuration, id raft.ServerID) bool {
	for _, s := range c.Servers {
		if s.ID == id {
			return s.Suffrage == raft.Voter
		}
	}
	return false
}

// warning tells why this replica is no member of its group; it returns "" for a member. A
// removed replica may keep running: it does not campaign, since it is no voter of the
// committed membership.
func (e *replica) warning(m engine.Membership) string {
	_, in := m.Find(engine.NodeID(e.id))
	switch {
	case len(m.Members) == 0:
		return engine.WarningNoMembers + ": it was not added yet, or has lost what it kept on disk. " +
			"It waits until the other voters have a leader without it: start them, or see 'diarchy group recover --help' if they are permanently gone"
	case !in && m.Committed:
		return engine.WarningNotMember + ": it was removed, or not added yet"
	}
	return ""
}

func (e *replica) addPeers(s *engine.Status) {
	for _, m := range s.Membership.Members {
		if m.ID != engine.NodeID(e.id) {
			p := e.trans.peers.progress(m.ID, uint64(s.Term), e.set.numbering)
			p.Transferred = e.trans.layer.transferred(raft.ServerID(m.ID))
			s.Peers = append(s.Peers, p)
		}
	}
}

// publishStatus wakes the callers of Changed if the status has changed.
func (e *replica) publishStatus() {
	s := e.Status()
	e.NotifyChanged(&s)
}

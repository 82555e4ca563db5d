package raftengine

import (
	"fmt"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/raftengine/internal/candidacy"
	"github.com/hashicorp/raft"
)

// Every request but a heartbeat passes the method "admit" on its way to raft, for four reasons.
//
// raft's follower looks in its log for the entry that precedes a request, and for entries that it
// gets again. It rejects the request if a snapshot has replaced them, and a leader cannot get past
// that: it goes further back, and at last sends a snapshot that the follower does not need. One
// lost answer is enough to begin this. So the follower skips what its snapshot covers, and confirms
// a snapshot whose entries it already has.
//
// raft's follower replaces any entry if a leader tells it to, even a committed one. No leader does
// that, unless a majority has lost what it had acknowledged. Then this replica may have the only
// copy, so it stops (commitnote.go).
//
// A replica that has lost the end of its log refuses some leaders and votes (repair.go), and one that takes part
// in an election refuses pre-votes (election.go). raft refuses some candidates that it must accept (package candidacy).
//
// raft would accept any snapshot, and wait for its bytes without end (install.go).

// toldCommit is a commit index that the leader has named for a read. raft's own requests would bring it only with the next
// entry, or after CommitTimeout. So the follower gives its raft a request that the leader could have sent.
type toldCommit struct {
	wake   chan struct{}                // buffers one signal for the method "admit"
	newest atomic.Pointer[leaderCommit] // nil once raft has got all of it
}

// leaderCommit says that the log of a term's leader is committed up to an index.
type leaderCommit struct {
	leader      raft.ServerID
	term, index uint64
}

// raise is called by one goroutine. Replies may overtake each other.
func (c *toldCommit) raise(to leaderCommit) {
	if old := c.newest.Load(); old == nil || old.id().Before(to.id()) {
		c.newest.Store(&to)
		notify.Poke(c.wake)
	}
}

func (c *leaderCommit) id() entryID { return entryID{Term: c.term, Index: c.index} }

// onAppend is called when the log has grown. The entries may have been committed before they arrived.
func (c *toldCommit) onAppend() {
	if c.newest.Load() != nil {
		notify.Poke(c.wake)
	}
}

// request returns the request that commits as much as possible of a log with the given end, or nil if that is no more
// than "known". Only a log that ends in the leader's term is certain to be a prefix of the leader's.
func (c *toldCommit) request(end entryID, known uint64) *raft.AppendEntriesRequest {
	told := c.newest.Load()
	if told == nil {
		return nil
	}
	if told.index <= known || !end.Before(told.id()) {
		c.newest.CompareAndSwap(told, nil)
	}
	commit := min(told.index, end.Index)
	if end.Term != told.term || commit <= known {
		return nil
	}
	return &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(told.leader), Addr: []byte(told.leader)},
		Term:      told.term, PrevLogEntry: end.Index, PrevLogTerm: end.Term, LeaderCommitIndex: commit,
	}
}

// admit runs until the replica stops. Requests that are open then get no answer, and end when the
// transport closes. After an answer the transport would read the connection's next request, while
// raft may still read a snapshot from it.
func (e *replica) admit() {
	for {
		select {
		case rpc := <-e.trans.net.Consumer():
			e.admitOne(rpc)
		case <-e.reads.commit.wake:
			if req := e.reads.commit.request(e.store.lastStored(), e.raft.Load().CommitIndex()); req != nil {
				e.admitOne(raft.RPC{Command: req, RespChan: make(chan raft.RPCResponse, 1)})
			}
		case <-e.Stopping():
			return
		}
	}
}

func (e *replica) admitOne(rpc raft.RPC) {
	switch req := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		if err := e.healer.LostEnd.CheckLeader(raft.ServerID(req.ID), req.Term); err != nil {
			rpc.Respond(nil, err)
			return
		}
		if e.stopIfContradicted(req.Term, func(committed uint64) entryID { return nearestEntry(req, committed) }) {
			return
		}
		// A snapshot that raft failed to install covers nothing.
		if covered := e.snaps.Newest().Index; covered <= e.fsm.through.Load() {
			skipCovered(req, covered)
		}
	case *raft.InstallSnapshotRequest:
		e.admitSnapshot(rpc, req)
		return
	default:
		if e.refuseForLostEnd(rpc) || e.refuseRival(rpc) {
			return
		}
		latest, _ := e.confs.latest()
		candidacy.Vouch(req, votersOf(latest.conf), e.healer.LastEntry())
		if req, ok := req.(*raft.TimeoutNowRequest); ok && len(req.ID) == 0 { // a transfer names its sender
			e.trans.seized.Store(e.store.term.Load() + 1)
		}
	}
	e.passToRaft(rpc)
}

func (e *replica) passToRaft(rpc raft.RPC) {
	select {
	case e.trans.admitted <- rpc:
	case <-e.Stopping():
	}
}

// skipCovered removes from a request what a snapshot up to the given index covers. These entries are
// committed, so the leader has the same. raft checks no previous entry if PrevLogEntry is 0.
func skipCovered(req *raft.AppendEntriesRequest, covered uint64) {
	if req.PrevLogEntry > covered {
		return
	}
	count := uint64(len(req.Entries))
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, req.PrevLogEntry+count)
	req.Entries = req.Entries[min(covered-req.PrevLogEntry, count):]
	req.PrevLogEntry, req.PrevLogTerm = 0, 0
}

// stopIfContradicted stops the replica if the leader of the given term lacks a committed entry. The
// function "theirs" returns the entry of the leader's log that is nearest to the last committed index.
func (e *replica) stopIfContradicted(term uint64, theirs func(committed uint64) entryID) bool {
	committed := e.committed.last()
	if term < e.store.term.Load() {
		return false // a former leader need not have the entry, and raft ignores it
	}
	other := theirs(committed.Index)
	if !contradicts(other, committed, e.termAt) {
		return false
	}
	n := e.set.numbering
	e.Stop(engine.Contradicted(fmt.Errorf("the leader of term %d has an entry of term %d at position %d, which contradicts this replica's log; that log is committed up to position %d, of term %d",
		term, other.Term, n.through(other.Index), n.through(committed.Index), committed.Term)))
	return true
}

// nearestEntry returns the entry nearest to an index, among a request's entries and the one before them.
func nearestEntry(req *raft.AppendEntriesRequest, index uint64) entryID {
	if index <= req.PrevLogEntry || len(req.Entries) == 0 {
		return entryID{Term: req.PrevLogTerm, Index: req.PrevLogEntry}
	}
	l := req.Entries[min(index-req.PrevLogEntry, uint64(len(req.Entries)))-1]
	return entryID{Term: l.Term, Index: l.Index}
}

// contradicts reports whether a log with the entry "theirs" is certain to lack the committed entry.
// termAt returns the terms of earlier entries, or 0 if it does not know them. Within a log, the terms
// never decrease.
func contradicts(theirs, committed entryID, termAt func(index uint64) uint64) bool {
	switch {
	case theirs.Index == committed.Index:
		return theirs.Term != committed.Term
	case theirs.Index > committed.Index:
		return theirs.Term < committed.Term
	}
	ours := termAt(theirs.Index)
	return theirs.Term > committed.Term || ours != 0 && ours != theirs.Term
}

// termAt returns the term of an entry in the log or at the end of the newest snapshot, or 0.
func (e *replica) termAt(index uint64) uint64 {
	if s := e.snaps.Newest(); s.Index == index {
		return s.Term
	}
	var l raft.Log
	if e.store.read(index, &l) != nil {
		return 0
	}
	return l.Term
}

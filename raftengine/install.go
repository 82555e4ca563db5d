package raftengine

import (
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// How a follower receives a snapshot.
//
// raft's main goroutine reads the snapshot from its connection, without a deadline, and cannot vote or campaign
// meanwhile. If the sender freezes, the group may never elect another leader. So the follower closes the sender's
// connections when a transfer has stalled (isStalled), which ends raft's read.
//
// raft would also fill the disk with a snapshot that cannot fit, and install one that the replica does not need.

// admitSnapshot waits for raft's response, so that later requests meet the installed snapshot.
func (e *replica) admitSnapshot(rpc raft.RPC, req *raft.InstallSnapshotRequest) {
	last := entryID{Term: req.LastLogTerm, Index: req.LastLogIndex}
	if e.stopIfContradicted(req.Term, func(uint64) entryID { return last }) {
		return
	}
	term := e.store.term.Load()
	refusal := e.healer.LostEnd.CheckLeader(raft.ServerID(req.ID), req.Term)
	if refusal == nil && req.Term >= term {
		refusal = e.checkRoom(req.Size, last)
	}
	data := &incomingSnapshot{source: rpc.Reader, sender: raft.ServerID(req.ID), done: make(chan struct{})}
	e.loops.Go(func() { data.watch(e.trans, e.set.heartbeat) })
	if refusal != nil || req.Term < term {
		e.loops.Go(func() { // no vote waits for bytes that nobody needs
			defer close(data.done)
			_, _ = io.Copy(io.Discard, data) // the connection's next request follows them
			rpc.Respond(&raft.InstallSnapshotResponse{Term: term}, refusal)
		})
		return
	}
	defer close(data.done)
	answer := make(chan raft.RPCResponse, 1)
	e.passToRaft(raft.RPC{Command: req, Reader: data, RespChan: answer})
	select {
	case a := <-answer:
		// raft reports a refusal by snapshotStore.Create only as text.
		if resp, ok := a.Response.(*raft.InstallSnapshotResponse); ok && a.Error != nil && errors.Is(e.checkSnapshotNeeded(last), errSnapshotNotNeeded) {
			resp.Success, a.Error = true, nil
		}
		rpc.RespChan <- a
	case <-e.Stopping():
	}
}

var errNoRoom = errors.New("raftengine: the follower's disk has no room for the snapshot")

// checkRoom returns errNoRoom if raft would store a snapshot that does not fit on the disk.
func (e *replica) checkRoom(size int64, last entryID) error {
	if e.checkSnapshotNeeded(last) != nil { // raft stores nothing of it
		return nil
	}
	defer e.wake()
	if fits := e.trans.snapshotFits; fits == nil || fits(engine.NodeID(e.id), size) {
		e.refused.Store(0)
		return nil
	}
	e.refused.Store(last.Index)
	return errNoRoom
}

var errSnapshotNotNeeded = errors.New("raftengine: this replica already has the entries of the leader's snapshot, and keeps its log")

// checkSnapshotNeeded returns errSnapshotNotNeeded if this replica has a snapshot's last entry.
// raft would install the snapshot anyway, and so undo applied entries or delete acknowledged ones.
func (e *replica) checkSnapshotNeeded(last entryID) error {
	if last.Index <= e.fsm.through.Load() {
		return errSnapshotNotNeeded
	}
	var l raft.Log
	switch err := e.store.get(last.Index, &l); {
	case err == nil && l.Term == last.Term:
		return errSnapshotNotNeeded
	case errors.Is(err, raft.ErrLogNotFound):
		return nil
	default:
		return err
	}
}

// stallChecks is how often a transfer is checked in one heartbeat timeout.
const stallChecks = 8

// transferState is what a follower knows about a snapshot that it is receiving.
type transferState struct {
	noBytesFor  time.Duration
	noLeaderFor time.Duration // since the last heartbeat
	othersWait  bool          // a replica other than the sender waits for a response, such as a candidate
}

// isStalled reports whether a transfer is to be given up. It would begin again from its first byte, and a slow or
// lossy link has pauses. So the heartbeat timeout applies only if the transfer holds up the replacement of its sender.
func (s transferState) isStalled(heartbeat time.Duration) bool {
	if s.othersWait && min(s.noBytesFor, s.noLeaderFor) >= heartbeat {
		return true
	}
	return s.noBytesFor >= transportTimeout
}

// incomingSnapshot reads a snapshot from its connection, and measures how long a Read waits. The time between reads is
// the follower's own, such as for its disk.
type incomingSnapshot struct {
	source io.Reader
	sender raft.ServerID
	done   chan struct{}             // closed after the last Read
	began  atomic.Pointer[time.Time] // nil between reads
}

func (s *incomingSnapshot) Read(b []byte) (int, error) {
	s.began.Store(new(time.Now()))
	defer s.began.Store(nil)
	return s.source.Read(b)
}

// watch makes Read fail if the transfer stalls.
func (s *incomingSnapshot) watch(t *transport, heartbeat time.Duration) {
	check := time.NewTicker(heartbeat / stallChecks)
	defer check.Stop()
	for {
		select {
		case <-check.C:
		case <-s.done:
			return
		}
		began := s.began.Load()
		if began == nil {
			continue
		}
		now := transferState{
			noBytesFor:  time.Since(*began),
			noLeaderFor: time.Since(t.idle.LeaderContact(t.raft.Load())),
			othersWait:  t.layer.hasRequestFromOther(s.sender),
		}
		if now.isStalled(heartbeat) {
			t.log.Warn("the transfer of a snapshot has stalled; closing the sender's connections", "peer", s.sender, "silent for", now.noBytesFor)
			t.layer.closeWhere(func(c *layerConn) bool { return c.from == s.sender })
			return
		}
	}
}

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

// admitSnapshot returns when the request has its response, so that later requests meet the installed snapshot.
func (e *replica) admitSnapshot(rpc raft.RPC, req *raft.InstallSnapshotRequest) {
	last := entryID{Term: req.LastLogTerm, Index: req.LastLogIndex}
	if e.stopIfContradicted(req.Term, func(uint64) entryID { return last }) {
		return
	}
	data := &timedReader{source: rpc.Reader}
	done := make(chan struct{})
	defer close(done)
	e.loops.Go(func() { e.watchTransfer(raft.ServerID(req.ID), data, done) })

	refusal := e.healer.LostEnd.CheckLeader(raft.ServerID(req.ID), req.Term)
	if refusal == nil {
		refusal = e.checkRoom(req, last)
	}
	if refusal != nil {
		_, _ = io.Copy(io.Discard, data) // the connection's next request follows it
		rpc.Respond(&raft.InstallSnapshotResponse{Term: e.store.term.Load()}, refusal)
		return
	}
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
func (e *replica) checkRoom(req *raft.InstallSnapshotRequest, last entryID) error {
	if req.Term < e.store.term.Load() || e.checkSnapshotNeeded(last) != nil { // raft stores nothing of these
		return nil
	}
	defer e.wake()
	if fits := e.trans.snapshotFits; fits == nil || fits(engine.NodeID(e.id), req.Size) {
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

// watchTransfer ends a transfer that stalls before "done" is closed.
func (e *replica) watchTransfer(sender raft.ServerID, data *timedReader, done <-chan struct{}) {
	check := time.NewTicker(e.set.heartbeat / stallChecks)
	defer check.Stop()
	for {
		select {
		case <-check.C:
		case <-done:
			return
		}
		now := transferState{
			noBytesFor:  data.blockedFor(),
			noLeaderFor: time.Since(e.trans.idle.LeaderContact(e.raft.Load())),
			othersWait:  e.trans.layer.hasRequestFromOther(sender),
		}
		if now.isStalled(e.set.heartbeat) {
			e.log.Warn("the transfer of a snapshot has stalled; closing the sender's connections", "peer", sender, "silent for", now.noBytesFor)
			e.trans.layer.closeWhere(func(c *layerConn) bool { return c.from == sender })
			return
		}
	}
}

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

// timedReader measures how long a Read waits. The time between reads is the follower's own, such as for its disk.
type timedReader struct {
	source io.Reader
	began  atomic.Pointer[time.Time] // nil between reads
}

func (r *timedReader) Read(b []byte) (int, error) {
	r.began.Store(new(time.Now()))
	defer r.began.Store(nil)
	return r.source.Read(b)
}

func (r *timedReader) blockedFor() time.Duration {
	if began := r.began.Load(); began != nil {
		return time.Since(*began)
	}
	return 0
}

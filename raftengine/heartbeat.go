package raftengine

import (
	"errors"

	"github.com/diarchy/diarchy/raftengine/internal/idle"
	"github.com/diarchy/diarchy/raftengine/internal/traced"
	"github.com/hashicorp/raft"
)

// This file connects a replica with package idle, which carries its heartbeats. A group with option
// stock uses none of it.

// sendHeartbeat sends an AppendEntries request that is a heartbeat.
func (t *transport) sendHeartbeat(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if heard, ok := t.idle.AnswerFromStanding(id, req.Term, resp); ok {
		t.peers.noteContact(id, heard)
		return nil
	}
	t.trace.Sent(id, req, idle.HeartbeatBytes)
	round, run, err := t.idle.Send(id, to, req.Term, resp)
	if err == nil {
		t.trace.Received(id, traced.HeartbeatResponse{AppendEntriesResponse: resp})
	}
	if errors.Is(err, idle.ErrOwnConnection) {
		round = t.peers.stamp()
		err = t.net.AppendEntries(id, to, req, resp)
	}
	if t.peers.heartbeat(id, err == nil, run, resp.LastLog) {
		t.logEnd.interrupt()
	}
	if err != nil {
		return err
	}
	t.peers.answered(id, req, resp, round)
	return nil
}

// probe sends a heartbeat for a round of reads, beside raft's own. It does not wait for the answer.
// It calls "failed", which must not block, if the heartbeat cannot be sent or has no success.
func (t *transport) probe(to raft.Server, term uint64, failed func()) {
	if t.trace != nil && t.idle != nil {
		t.trace.Sent(to.ID, &raft.AppendEntriesRequest{Term: term}, idle.HeartbeatBytes)
	}
	t.idle.Probe(to.Address, term, func(round uint64, ok bool) {
		if !ok {
			failed()
			return
		}
		if t.trace != nil {
			t.trace.Received(to.ID, traced.HeartbeatResponse{AppendEntriesResponse: &raft.AppendEntriesResponse{Term: term, Success: true}})
		}
		t.peers.answered(to.ID, &raft.AppendEntriesRequest{Term: term}, &raft.AppendEntriesResponse{Term: term, Success: true}, round)
	})
}

// idleReplica implements idle.Replica.
type idleReplica struct {
	followerReplica
	t *transport
}

func (r idleReplica) LedTerm() uint64      { return r.replica.ledTerm() }
func (r idleReplica) IsTransferring() bool { return r.replica.transferring.Load() }
func (r idleReplica) StorageHangs() bool   { return r.t.gate.held() }
func (r idleReplica) AwaitStorage() error  { return r.t.gate.pass() }
func (r idleReplica) ReadRound() uint64    { return r.t.peers.stamp() }
func (r idleReplica) ReadWaits() bool      { return r.t.peers.roundWaiting() }

func (r idleReplica) Followers() int {
	c, _ := r.replica.confs.latest()
	return len(c.conf.Servers) - 1
}

func (r idleReplica) Changed() <-chan struct{} {
	_, changed := r.t.logEnd.watch()
	return changed
}

func (r idleReplica) IsUpToDate(id raft.ServerID, term uint64) bool {
	return r.t.peers.isUpToDate(id, term, r.t.logEnd.last())
}

func (r idleReplica) LeaderEnded(v idle.Vacancy) { r.replica.onLeaderEnded(v) }

func (r idleReplica) NoteSilent(id raft.ServerID) { r.t.peers.heartbeat(id, false, 0, 0) }

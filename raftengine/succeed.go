package raftengine

import (
	"slices"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/raftengine/internal/idle"
	"github.com/hashicorp/raft"
)

// raft waits for one to three heartbeat timeouts before it replaces a leader. If the leader's process is known to have
// ended (idle/ended.go), a voter gives its own raft the TimeoutNow that the leader would have sent in a transfer. raft
// then campaigns at once, and the others vote although they still have a leader.
//
// The voters take turns, so that they do not split the vote. A later one has its turn only if it has voted for nobody
// meanwhile: those before it are down, or lack entries. It waits while one of them is still storing its term.
//
// If the leader lives after all, as behind a firewall that rejects connections, this costs one change of leader and
// nothing else. Elections are safe at any time, and no read relies on a lease (read.go).

// onLeaderEnded must not block. The replica may be starting or stopping.
func (e *replica) onLeaderEnded(v idle.Vacancy) {
	e.vacancy.Store(&v)
	e.wake()
}

// succeed waits for this replica's turn, and campaigns if the group still needs a leader.
func (e *replica) succeed(v idle.Vacancy) {
	conf, _ := e.confs.latest()
	order := successors(conf.conf, v.Leader, v.Spread)
	place := slices.Index(order, e.id)
	if place < 0 {
		return
	}
	e.trace.Note("finds the leader's port closed, and skips its timeout")
	if place > 0 {
		e.trace.Note("lets another voter campaign first")
	}
	if !notify.Sleep(e.Context(), time.Duration(place)*v.Turn) {
		return
	}
	for e.maySucceed(v) && (e.hasLaterTerm(order[:place], v.Turn/2) || e.isElecting()) {
		if !notify.Sleep(e.Context(), v.Turn) {
			return
		}
	}
	if !e.maySucceed(v) {
		return
	}
	next := e.raft.Load().CurrentTerm() + 1
	if conf, _ = e.confs.latest(); !isVoter(conf.conf, e.id) || e.trans.seized.Swap(next) == next {
		return
	}
	e.log.Info("the leader's process has ended; this replica campaigns at once", "leader", v.Leader)
	e.passToRaft(raft.RPC{Command: newTimeoutNow(), RespChan: make(chan raft.RPCResponse, 1)})
}

// maySucceed reports whether this replica can campaign, and knows of no other successor.
func (e *replica) maySucceed(v idle.Vacancy) bool {
	if _, lost := e.healer.LostEnd.Get(); lost || e.trans.gate.held() {
		return false
	}
	voted, _ := raftStable{e.store}.GetUint64(keyLastVoteTerm) // 0 if it has never voted
	r := e.raft.Load()
	_, leader := r.LeaderWithID()
	return r.State() == raft.Follower && voted <= v.Term && (leader == "" || leader == v.Leader)
}

func newTimeoutNow() *raft.TimeoutNowRequest {
	return &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
}

// successors returns the voters but the leader, in the order of their turns. Groups with another "spread" begin with
// another voter, so that a node's leaderships do not all go to one node. It returns none if they are no majority.
func successors(c raft.Configuration, leader raft.ServerID, spread int) []raft.ServerID {
	var others []raft.ServerID
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter && s.ID != leader {
			others = append(others, s.ID)
		}
	}
	if len(others) <= len(votersOf(c))/2 {
		return nil
	}
	slices.Sort(others)
	first := spread % len(others)
	return slices.Concat(others[first:], others[:first])
}

package raftengine

import (
	"context"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// reads serves ReadIndex in rounds. A round serves all calls that are waiting when it starts: it
// notes the commit index and triggers heartbeats. The round ends when a majority of the voters
// has answered messages of this term that were sent after the start. A leader that was replaced
// without noticing cannot get those answers, since every majority has a voter in a newer term.
//
// raft's VerifyLeader is called only to send heartbeats at once. Its result is ignored: it also
// counts answers to heartbeats sent before the call, so it may confirm a leader that was already
// replaced.
//
// A new leader's commit index may be behind the group's until an entry of its own term is
// committed. So no round starts before that entry is committed (see committedFSM.ready).
//
// Invariants, under mu: new callers join the round in the field "next". The round in the field
// "current" is running. Both fields are nil while this replica does not lead (term 0) and
// after it stopped.
type reads struct {
	mu      sync.Mutex
	term    uint64
	refusal error
	next    *readRound
	current *readRound
}

type readRound struct {
	done  chan struct{}
	at    engine.Position
	err   error
	term  uint64
	round uint64
}

// ReadIndex implements engine.Engine.
func (e *replica) ReadIndex(ctx context.Context) (engine.Position, error) {
	q := &e.reads
	q.mu.Lock()
	if q.term == 0 {
		err := q.refusal
		q.mu.Unlock()
		return 0, err
	}
	if q.next == nil {
		q.next = &readRound{done: make(chan struct{}), term: q.term}
	}
	round := q.next
	q.mu.Unlock()
	signal(e.readWake)
	select {
	case <-round.done:
		return round.at, round.err
	case <-ctx.Done():
		return 0, engine.ErrNoQuorum.Because("no majority of the group confirmed this leader: %v", ctx.Err())
	}
}

// setTerm sets the term in which this replica leads. Term 0 means that it does not lead;
// refusal is then the error for callers.
func (q *reads) setTerm(term uint64, refusal error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.refusal = refusal
	if q.term == term {
		return
	}
	q.term = term
	for _, r := range []*readRound{q.current, q.next} {
		if r != nil {
			r.err = refusal
			if refusal == nil {
				r.err = engine.ErrNotLeader // the calls belong to the old term; a newer one has begun
			}
			close(r.done)
		}
	}
	q.current, q.next = nil, nil
}

// serveReads is the goroutine that runs the rounds.
func (e *replica) serveReads() {
	for {
		select {
		case <-e.readWake:
		case <-e.Stopping():
			return
		}
		for e.stepReads() {
		}
	}
}

// stepReads ends the current round if a majority has confirmed it. If no round is running, it
// starts the next one. It returns false if there is nothing to do.
func (e *replica) stepReads() bool {
	q := &e.reads
	r := e.raft.Load()
	q.mu.Lock()
	if q.current != nil {
		defer q.mu.Unlock()
		return e.endRound(r)
	}
	if q.next == nil || e.fsm.ready.Load() != q.term {
		e.trans.peers.endRound() // setTerm may have ended the round without telling peers
		q.mu.Unlock()
		return false
	}
	q.current, q.next = q.next, nil
	q.current.at = e.set.numbering.through(r.CommitIndex())
	q.current.round = e.trans.peers.newRound()
	q.mu.Unlock()
	if c, _ := e.confs.latest(); !isOnlyVoter(c.conf, e.id) {
		e.trans.idle.Flush() // send the heartbeats that wait to be batched: their answers count for this round too
		r.VerifyLeader()
	}
	return true
}

// endRound ends the current round if it is confirmed. The caller holds reads.mu.
func (e *replica) endRound(r *raft.Raft) bool {
	q := &e.reads
	c, _ := e.confs.latest()
	if !e.trans.peers.confirmed(q.current.round, q.current.term, c.conf, e.id) {
		return false
	}
	// peers.confirmed counts this replica's own vote, so check that the replica still leads.
	if r.State() != raft.Leader || r.CurrentTerm() != q.current.term {
		return false // watchRaft will end the round
	}
	e.trans.peers.endRound()
	close(q.current.done)
	q.current = nil
	return true
}

func isOnlyVoter(c raft.Configuration, self raft.ServerID) bool {
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter && s.ID != self {
			return false
		}
	}
	return true
}

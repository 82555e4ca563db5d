package raftengine

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"github.com/diarchy/diarchy/raftengine/internal/followerread"
	"github.com/diarchy/diarchy/raftengine/internal/idle"
	"github.com/diarchy/diarchy/raftengine/internal/traced"
	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// reads serves ReadIndex in rounds. A round serves all calls that are waiting when it starts: it
// notes the commit index and sends heartbeats. The round ends when a majority of the voters
// has answered messages of this term that were sent after the start. A leader that was replaced
// without noticing cannot get those answers, since every majority has a voter in a newer term.
//
// raft has only one heartbeat under way to each follower, so a round would wait for the one before it.
// Therefore rounds send their own heartbeats (transport.probe). raft's VerifyLeader is called only if
// one of them fails, to make raft send heartbeats at once and see the refusals. Its result is ignored:
// it also counts answers to heartbeats sent before the call, so it may confirm a leader that was
// already replaced.
//
// A new leader's commit index may be behind the group's until an entry of its own term is
// committed. So no round starts before that entry is committed (see committedFSM.ready).
type reads struct {
	waiting *enginekit.Reads
	running []readRound  // oldest first; only the goroutine serveReads uses it
	verify  atomic.Bool  // a heartbeat of a round has failed
	asked   atomic.Int64 // calls of askForHeartbeats that no call of VerifyLeader has served yet

	atFollower *followerread.Reader // serveReads runs it too
	mayAsk     func() bool          // the other replicas know its questions
	fence      func() bool          // engine.Config.IsFenced
	commit     toldCommit

	mu      sync.Mutex
	term    uint64        // in which this replica leads, or 0
	refusal *engine.Error // for the rounds of any other term
}

type readRound struct {
	callers *enginekit.ReadRound
	at      engine.Position
	term    uint64
	number  uint64
}

// ReadIndex implements engine.Engine.
func (e *replica) ReadIndex(ctx context.Context) (engine.Position, error) {
	return e.reads.waiting.ReadIndex(ctx)
}

// ReadIndexAsync implements engine.AsyncReader.
func (e *replica) ReadIndexAsync(done func(engine.Position, error)) {
	e.reads.waiting.ReadIndexAsync(done)
}

// lead accepts reads, in the given term.
func (q *reads) lead(term uint64) {
	q.set(term, engine.ErrNotLeader)
	q.waiting.Open()
}

// refuse fails the waiting reads and all later ones. serveReads fails the running rounds when it is woken.
func (q *reads) refuse(why *engine.Error) {
	q.set(0, why)
	q.waiting.Refuse(why)
}

func (q *reads) set(term uint64, refusal *engine.Error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.term, q.refusal = term, refusal
}

func (q *reads) get() (term uint64, refusal *engine.Error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.term, q.refusal
}

func (q *reads) isFenced() bool { return q.fence != nil && q.fence() }

// serveReads is the goroutine that runs the rounds.
func (e *replica) serveReads() {
	for {
		select {
		case <-e.readWake:
		case <-e.Stopping():
			e.endRounds(0, e.WhyStopped())
			e.reads.atFollower.Stop(e.WhyStopped())
			return
		}
		term, refusal := e.reads.get()
		e.endRounds(term, refusal)
		if term != 0 && e.fsm.ready.Load() == term {
			e.beginRound(term)
		}
		if e.reads.verify.Swap(false) && len(e.reads.running) > 0 {
			e.trans.idle.Flush() // send the heartbeats that wait to be batched: their answers count too
			e.askForHeartbeats()
		}
		e.reads.atFollower.Step()
	}
}

// askForHeartbeats calls VerifyLeader in another goroutine. That call can block while raft's main goroutine
// waits for the disk, and serveReads must still end the rounds.
func (e *replica) askForHeartbeats() {
	asked := &e.reads.asked
	if asked.Add(1) == 1 {
		e.loops.Go(func() {
			for n := asked.Load(); n != 0; n = asked.Add(-n) {
				e.raft.Load().VerifyLeader()
			}
		})
	}
}

// beginRound starts a round, if reads wait and it is due.
func (e *replica) beginRound(term uint64) {
	q := &e.reads
	if e.set.stock && len(q.running) > 0 {
		return
	}
	callers := q.waiting.TakeIfDue(len(q.running))
	if callers == nil {
		return
	}
	q.running = append(q.running, readRound{callers: callers, at: e.set.numbering.through(readIndex(e)), term: term, number: e.trans.peers.newRound()})
	c, _ := e.confs.latest()
	if isOnlyVoter(c.conf, e.id) {
		e.endRounds(term, engine.ErrNotLeader)
		return
	}
	for _, s := range c.conf.Servers {
		if s.Suffrage == raft.Voter && s.ID != e.id {
			e.trans.probe(s, term, e.onProbeFailed)
		}
	}
}

// readIndex returns the leader's commit index. No caller has learned of an entry that is not durable here (writebehind.go).
func readIndex(e *replica) uint64 {
	commit := e.raft.Load().CommitIndex()
	return min(commit, e.store.durableIndex())
}

func (e *replica) onProbeFailed() {
	e.reads.verify.Store(true)
	notify.Poke(e.readWake)
}

// endRounds answers the rounds that a majority has confirmed, and refuses those of another term than the given one.
func (e *replica) endRounds(term uint64, refusal *engine.Error) {
	q, ended := &e.reads, 0
	for _, round := range q.running {
		if round.term != term {
			round.callers.Finish(0, refusal)
		} else if e.isConfirmed(round) {
			round.callers.Finish(round.at, nil)
		} else {
			break
		}
		ended++
	}
	if q.running = slices.Delete(q.running, 0, ended); len(q.running) == 0 {
		e.trans.peers.endRounds()
	}
}

func (e *replica) isConfirmed(round readRound) bool {
	c, _ := e.confs.latest()
	if !e.trans.peers.confirmed(round.number, round.term, c.conf, e.id) {
		return false
	}
	// peers.confirmed counts this replica's own vote, so check that the replica still leads. If not,
	// watchRaft will end the term.
	r := e.raft.Load()
	return r.State() == raft.Leader && r.CurrentTerm() == round.term
}

func isOnlyVoter(c raft.Configuration, self raft.ServerID) bool {
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter && s.ID != self {
			return false
		}
	}
	return true
}

// followerReplica is a replica without option stock. It serves reads as a follower too, and answers the questions of
// followers that do. It implements engine.FollowerReader, followerread.Replica and idle.Responder. The numbers of the
// conditions are those of docs/internals/adr/0012-reads-at-followers.md.
type followerReplica struct{ *replica }

// ReadIndexAtFollower implements engine.FollowerReader.
func (e followerReplica) ReadIndexAtFollower(done func(engine.Position, error)) {
	if term, _ := e.reads.get(); term != 0 || !e.reads.mayAsk() {
		e.ReadIndexAsync(done) // a follower refuses
	} else {
		e.reads.atFollower.ReadIndex(done)
	}
}

func (e followerReplica) Group() followerread.Group {
	c, _ := e.confs.latest()
	g := followerread.Group{Self: e.id, Term: e.store.term.Load(), Voters: voterIDs(c.conf)}
	if _, leader := e.raft.Load().LeaderWithID(); leader != e.id {
		g.Leader = leader
	}
	return g
}

func voterIDs(c raft.Configuration) []raft.ServerID {
	ids := make([]raft.ServerID, 0, len(c.Servers))
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// KeptTerm is condition 5. raft stores a term before it votes in it. A replica that has lost its log may have lost
// a later term too, and knows that only when raft has started. One whose storage hangs takes no part.
func (e followerReplica) KeptTerm() (uint64, bool) {
	if e.raft.Load() == nil || e.store.watch.isStalled() {
		return 0, false
	}
	_, lost := e.healer.LostEnd.Get()
	return e.store.term.Load(), !lost
}

// grant is conditions 2 and 3. The last check shows that the replica has led in the term since its marker was committed.
func (e followerReplica) grant() (idle.Reply, bool) {
	term := e.fsm.ready.Load()
	if term == 0 || e.raft.Load() == nil || e.reads.isFenced() {
		return idle.Reply{}, false
	}
	c, isCommitted := e.confs.latest()
	reply := idle.Reply{Term: term, Index: readIndex(e.replica), Voters: followerread.HashVoters(voterIDs(c.conf))}
	return reply, isCommitted && e.ledTerm() == term
}

func (e followerReplica) Answer(from raft.ServerID, q idle.Question) (reply idle.Reply, ok bool) {
	if q == idle.AskTerm {
		reply.Term, ok = e.KeptTerm()
	} else {
		reply, ok = e.grant()
	}
	if e.trace != nil && (ok || q == idle.AskTerm) { // otherwise Confirm follows
		e.trace.Received(from, tracedQuestion(q))
		e.trace.Sent(from, tracedReply(q, reply, ok), idle.AnswerBytes)
	}
	return reply, ok
}

// Confirm runs a round of this replica's own. The reply names the term in which it leads at the end of the round.
func (e followerReplica) Confirm(from raft.ServerID, then func(idle.Reply, bool)) {
	e.trace.Received(from, tracedQuestion(idle.AskIndex))
	e.ReadIndexAsync(func(at engine.Position, err error) {
		reply := idle.Reply{Index: e.set.numbering.index(at), IsConfirmed: true}
		if err == nil && !e.reads.isFenced() {
			reply.Term = e.ledTerm()
		}
		e.trace.Sent(from, tracedReply(idle.AskIndex, reply, reply.Term != 0), idle.AnswerBytes)
		then(reply, reply.Term != 0)
	})
}

func (e followerReplica) Ask(to raft.ServerID, q idle.Question, then func(idle.Reply, bool)) {
	if e.trace == nil {
		e.trans.idle.Ask(to, q, then)
		return
	}
	e.trace.Sent(to, tracedQuestion(q), idle.HeartbeatBytes)
	e.trans.idle.Ask(to, q, func(reply idle.Reply, ok bool) {
		if ok {
			e.trace.Received(to, tracedReply(q, reply, ok))
		}
		then(reply, ok)
	})
}

func tracedQuestion(q idle.Question) traced.Read {
	if q == idle.AskTerm {
		return traced.Read{Name: "GetTerm"}
	}
	return traced.Read{Name: "ReadIndex"}
}

func tracedReply(q idle.Question, reply idle.Reply, ok bool) traced.Read {
	if !ok {
		return traced.Read{Name: tracedQuestion(q).Name + " refused"}
	}
	return traced.Read{Name: tracedQuestion(q).Name + " OK", Term: reply.Term, Index: reply.Index}
}

func (e followerReplica) LearnCommit(leader raft.ServerID, term, index uint64) {
	if index > e.raft.Load().CommitIndex() {
		e.reads.commit.raise(leaderCommit{leader, term, index})
	}
}

func (e followerReplica) Position(index uint64) engine.Position {
	return e.set.numbering.through(index)
}

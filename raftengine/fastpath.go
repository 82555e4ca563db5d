package raftengine

import (
	"sync"
	"time"

	"github.com/diarchy/diarchy/raftengine/internal/idle"
	"github.com/hashicorp/raft"
)

// raft answers heartbeats on the goroutine that received them, so that they do not wait for the disk.
// On this fast path it runs the code of its main goroutine, without a lock. If a heartbeat has a newer
// term, or the replica is no follower, that code sets the state and stores the heartbeat's term.
// Meanwhile the main goroutine may store a higher term, and the term would go back. And a leader's main
// goroutine would not notice that it no longer leads.
//
// So only two kinds of heartbeat take the fast path: one of an older term, which raft refuses, and one of
// a follower's current term. All others wait for the main goroutine.
//
// The term cannot change between this check and raft's answer (termGuard). So the replica cannot vote in
// a newer term or become leader meanwhile. At most it begins to campaign, and the heartbeat ends that
// campaign, as it would a moment later.

// termGuard keeps raft from storing a new term while heartbeats are on the fast path.
type termGuard struct {
	mu     sync.Mutex
	term   uint64 // the newest term that raft has begun to store
	ending bool   // raft waits to store another term
	inside int    // heartbeats on the fast path; they never wait for the disk
	empty  *sync.Cond
}

func newTermGuard() *termGuard {
	g := &termGuard{}
	g.empty = sync.NewCond(&g.mu)
	return g
}

// enter returns false unless "term" is the newest term. Otherwise the caller must call leave.
func (g *termGuard) enter(term uint64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if term != g.term || g.ending {
		return false
	}
	g.inside++
	return true
}

func (g *termGuard) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.inside--; g.inside == 0 {
		g.empty.Broadcast()
	}
}

func (g *termGuard) newest() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.term
}

// change is called before a term is stored. It returns false if the term is not new.
func (g *termGuard) change(term uint64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if term == g.term {
		return false
	}
	g.ending = true
	for g.inside > 0 {
		g.empty.Wait()
	}
	g.term, g.ending = term, false
	return true
}

// SetHeartbeatHandler gets raft's fast path.
func (t *transport) SetHeartbeatHandler(fast func(raft.RPC)) {
	t.onStart()
	answer := func(rpc raft.RPC) { t.answerHeartbeat(fast, rpc) }
	t.idle.SetHandler(t.trace.WrapHandler(answer, idle.AnswerBytes))
	t.net.SetHeartbeatHandler(answer)
}

// answerHeartbeat returns when the heartbeat has an answer. That is an error if this replica's storage
// hangs, if it must not follow the sender, or if raft is shutting down.
func (t *transport) answerHeartbeat(fast func(raft.RPC), rpc raft.RPC) {
	if t.gate.held() {
		rpc.Respond(nil, errStorageHangs)
		return
	}
	req := rpc.Command.(*raft.AppendEntriesRequest)
	if err := t.lostEnd.CheckLeader(raft.ServerID(req.ID), req.Term); err != nil {
		rpc.Respond(nil, err)
		return
	}
	if !t.tryFastPath(fast, rpc, req.Term) {
		t.askMainGoroutine(rpc)
	}
	if len(rpc.RespChan) == 0 {
		rpc.Respond(nil, errStopped)
	}
}

func (t *transport) tryFastPath(fast func(raft.RPC), rpc raft.RPC, term uint64) bool {
	r := t.raft.Load()
	if r == nil {
		return false
	}
	if term >= r.CurrentTerm() {
		if !t.terms.enter(term) {
			return false
		}
		defer t.terms.leave()
		// The term is read first: a follower in this term cannot become its leader.
		if r.CurrentTerm() != term || r.State() != raft.Follower {
			return false
		}
	}
	fast(rpc)
	return true
}

// askMainGoroutine gives no answer if raft does not take the request before its sender has given up.
func (t *transport) askMainGoroutine(rpc raft.RPC) {
	answer := make(chan raft.RPCResponse, 1)
	select {
	case t.admitted <- raft.RPC{Command: rpc.Command, RespChan: answer}:
	case <-time.After(transportTimeout):
		return
	case <-t.closed:
		return
	}
	select {
	case a := <-answer:
		rpc.RespChan <- a
	case <-t.closed:
	}
}

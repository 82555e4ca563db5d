package raftengine

import (
	"context"
	"sync"
	"time"

	"github.com/diarchy/diarchy/raftengine/internal/candidacy"
	"github.com/hashicorp/raft"
)

// In an election, the candidate stores a term and a vote, and then a voter does. raft allows one election timeout for
// all that, and then starts again with new writes. On slow disks, no election would ever end.
//
// So the election timer stands still while an election makes progress: while this replica stores a term or a vote, and
// while a voter can be expected to store its own. Meanwhile the replica refuses pre-votes, so that nobody begins a rival
// election. Neither affects safety. Pre-votes that fail store nothing, so a long partition slows no later election.

const (
	// A voter has two writes to make, and may have to finish a third. It gets twice that time.
	writesPerAnswer = 6
	// answerWaitMax bounds the wait for a voter.
	answerWaitMax = time.Minute
	// preVoteGrace is how long raft may take from a granted pre-vote to storing its term.
	preVoteGrace = 20 * time.Millisecond
	// reloadTime is how long raft gets to notice that its timer is held. If it takes longer, that can cost one more election.
	reloadTime = 2 * time.Millisecond
)

// election tracks this replica's part in elections. With option stock, it has no effect.
type election struct {
	mu sync.Mutex
	// holdTimer stops or restarts raft's election timer. It is called under mu, and is nil until the transport exists.
	holdTimer  func(bool)
	writes     int // of a term or a vote, under way
	requests   int // for votes, whose answers are not overdue
	preVotes   int // granted within preVoteGrace
	lastWrite  time.Duration
	lastAnswer map[raft.ServerID]time.Duration
	silentIn   map[raft.ServerID]uint64 // the term whose pre-vote a voter has not answered
}

func newElection() *election {
	return &election{lastAnswer: map[raft.ServerID]time.Duration{}, silentIn: map[raft.ServerID]uint64{}}
}

// count adds one to a counter of el, until the result is called.
func (el *election) count(counter *int) (end func()) {
	add := func(n int) {
		el.mu.Lock()
		defer el.mu.Unlock()
		*counter += n
		if el.holdTimer != nil {
			el.holdTimer(el.writes+el.requests+el.preVotes > 0)
		}
	}
	add(1)
	return sync.OnceFunc(func() { add(-1) })
}

// isUnderWay reports whether this replica campaigns or votes. The requests of a campaign that has ended do not count.
func (el *election) isUnderWay(state raft.RaftState) bool {
	el.mu.Lock()
	defer el.mu.Unlock()
	return el.writes > 0 || el.requests > 0 && state == raft.Candidate
}

// onPreVote must be called before raft learns of a granted pre-vote. raft sets its timer before it stores the term, and
// takes no new timeout until it has stored its vote too.
func (el *election) onPreVote() {
	time.AfterFunc(preVoteGrace, el.count(&el.preVotes))
	time.Sleep(reloadTime) // with both ready, raft would choose at random between the new timeout and the pre-vote
}

// askPreVote runs a request for a pre-vote. An election does not wait for a voter that has left it unanswered.
func (el *election) askPreVote(voter raft.ServerID, term uint64, request func() error) error {
	el.mu.Lock()
	el.silentIn[voter] = term
	el.mu.Unlock()
	err := request()
	if err == nil {
		el.mu.Lock()
		delete(el.silentIn, voter)
		el.mu.Unlock()
	}
	return err
}

// beginWrite is called before a term or a vote is stored.
func (el *election) beginWrite() (end func()) {
	began, uncount := time.Now(), el.count(&el.writes)
	return func() {
		defer uncount()
		el.mu.Lock()
		defer el.mu.Unlock()
		el.lastWrite = time.Since(began)
	}
}

// ask runs a request for a vote. It expects the voter to be as slow as this replica's disk, or as its own last answer.
// Within that time it repeats a request that has timed out, while isOpen is true: the voter will have stored its vote.
func (el *election) ask(voter raft.ServerID, term uint64, isOpen func() bool, request func() error) error {
	el.mu.Lock()
	patience := min(max(writesPerAnswer*el.lastWrite, 2*el.lastAnswer[voter]), answerWaitMax)
	if el.silentIn[voter] == term {
		patience = 0
	}
	delete(el.lastAnswer, voter)
	el.mu.Unlock()
	began, end := time.Now(), el.count(&el.requests)
	defer end()
	defer time.AfterFunc(patience, end).Stop()
	for {
		sent := time.Now()
		err := request()
		if err == nil {
			el.mu.Lock()
			el.lastAnswer[voter] = time.Since(began)
			el.mu.Unlock()
		}
		if err == nil || time.Since(sent) < transportTimeout || time.Since(began) >= patience || !isOpen() {
			return err
		}
	}
}

// refuseRival answers a pre-vote that arrives during an election, and reports whether it did.
func (e *replica) refuseRival(rpc raft.RPC) bool {
	if _, ok := rpc.Command.(*raft.RequestPreVoteRequest); !ok || e.set.stock || !e.isElecting() {
		return false
	}
	rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: e.header(), Term: e.store.terms.newest()}, nil)
	return true
}

func (e *replica) isElecting() bool { return e.store.election.isUnderWay(e.raft.Load().State()) }

func (e *replica) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(e.id), Addr: e.trans.EncodePeer(e.id, e.trans.LocalAddr())}
}

// hasLaterTerm reports whether one of some voters tells in time of a term that this replica has not seen. It asks
// for a pre-vote in term 0, which changes nothing.
func (e *replica) hasLaterTerm(voters []raft.ServerID, within time.Duration) bool {
	ctx, cancel := context.WithTimeout(e.Context(), within)
	defer cancel()
	terms := make(chan uint64, len(voters))
	for _, id := range voters {
		e.admin.Go(func() {
			var resp raft.RequestPreVoteResponse
			_ = e.trans.RequestPreVote(id, raft.ServerAddress(id), &raft.RequestPreVoteRequest{RPCHeader: e.header()}, &resp) // the term stays 0
			terms <- resp.Term
		})
	}
	for range voters {
		select {
		case term := <-terms:
			if term > e.store.terms.newest() {
				return true
			}
		case <-ctx.Done():
			return false
		}
	}
	return false
}

// candidate is the replica as a candidacy.Replica.
type candidate struct{ e *replica }

func (c candidate) LastEntry() entryID { return c.e.healer.LastEntry() }
func (c candidate) Term() uint64       { return c.e.raft.Load().CurrentTerm() }

func (c candidate) Members() candidacy.Members {
	latest, committed := c.e.confs.latest()
	previous, _ := c.e.confs.at(latest.index - 1)
	return candidacy.Members{Latest: votersOf(latest.conf), Previous: votersOf(previous.conf), IsCommitted: committed}
}

func (c candidate) HasLeader() bool {
	_, leader := c.e.raft.Load().LeaderWithID()
	return leader != ""
}

func (c candidate) AskPreVote(voter raft.Server, term uint64, end entryID) (bool, error) {
	req := &raft.RequestPreVoteRequest{RPCHeader: c.e.header(), Term: term, LastLogIndex: end.Index, LastLogTerm: end.Term}
	var resp raft.RequestPreVoteResponse
	err := c.e.trans.RequestPreVote(voter.ID, voter.Address, req, &resp)
	return resp.Granted, err
}

// Campaign gives raft a TimeoutNow, as in succeed.go.
func (c candidate) Campaign(term uint64) {
	if r := c.e.raft.Load(); r.State() == raft.Follower && r.CurrentTerm() == term {
		c.e.trans.seized.Store(term + 1)
		c.e.passToRaft(raft.RPC{Command: newTimeoutNow(), RespChan: make(chan raft.RPCResponse, 1)})
	}
}

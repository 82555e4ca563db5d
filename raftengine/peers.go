package raftengine

import (
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/hashicorp/raft"
)

// peers records what this replica learns about the other replicas from their responses.
//
// Invariant, under mu: each request is stamped with the current value of the field "round". So
// a request with stamp r or higher was sent after newRound returned r.
type peers struct {
	onAnswer func() // called for a response that may confirm waiting reads; must not block
	// heard buffers one signal that a replica has answered. Only a transfer of leadership or a promotion receives from it.
	heard chan struct{}

	mu      sync.Mutex
	round   uint64
	waiting bool
	known   map[raft.ServerID]*peer
}

// peer is what is known about one replica in one term. A newer term resets acked, match and
// knownCommit.
type peer struct {
	term        uint64
	acked       uint64 // the newest stamp of a request that the peer answered successfully in this term
	match       uint64
	knownCommit uint64 // the commit index that the follower has confirmed; 0 if the follower may have restarted since
	contact     time.Time
	deadConn    time.Time // when a connection to the peer was last given up as dead or stuck (reach.go)

	silent bool   // the peer did not answer the last heartbeat
	run    uint64 // identifies the run of raft that answered the last heartbeat; a restart changes it

	catchUp        catchUp
	installedIndex uint64
	installedTerm  uint64
	installedTimes int
}

// The pause before the same snapshot is sent to a follower again.
const (
	installPauseFirst = 100 * time.Millisecond
	installPauseMax   = 10 * time.Second
)

func newPeers(onAnswer func()) *peers {
	return &peers{onAnswer: onAnswer, heard: make(chan struct{}, 1), known: map[raft.ServerID]*peer{}}
}

// get returns the record of a replica, and creates it if necessary. The caller holds mu.
func (p *peers) get(id raft.ServerID) *peer {
	x := p.known[id]
	if x == nil {
		x = &peer{}
		p.known[id] = x
	}
	return x
}

func (p *peers) stamp() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.round
}

// newRound starts a round of reads (read.go). Responses to requests sent from now on count for
// this round.
func (p *peers) newRound() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.round++
	p.waiting = true
	return p.round
}

// roundWaiting reports whether a round of reads waits for responses.
func (p *peers) roundWaiting() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.waiting
}

func (p *peers) endRounds() {
	p.mu.Lock()
	p.waiting = false
	p.mu.Unlock()
}

// answered records a response. A response with a newer term is a refusal, which raft handles.
func (p *peers) answered(id raft.ServerID, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, sent uint64) {
	if resp.Term != req.Term {
		return
	}
	p.mu.Lock()
	x := p.get(id)
	x.contact = time.Now()
	x.inTerm(req.Term)
	confirms := false
	if resp.Success && x.term == req.Term {
		confirms = p.waiting && sent > x.acked
		x.acked = max(x.acked, sent)
		// The success of a heartbeat confirms no entry. The success of any other request
		// confirms all entries up to the request's last one.
		x.match = max(x.match, req.PrevLogEntry+uint64(len(req.Entries)))
		x.knownCommit = max(x.knownCommit, req.LeaderCommitIndex)
	}
	p.mu.Unlock()
	notify.Poke(p.heard)
	if confirms {
		p.onAnswer()
	}
}

func (x *peer) inTerm(term uint64) {
	if term > x.term {
		x.term, x.acked, x.match, x.knownCommit = term, 0, 0, 0
	}
}

// isUpToDate reports whether a follower has confirmed, in the given term, that it holds all
// entries up to the given index and knows that they are committed.
func (p *peers) isUpToDate(id raft.ServerID, term, last uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	x := p.known[id]
	return x != nil && last > 0 && x.term == term && x.match == last && x.knownCommit == last
}

// noteContact records that a follower is alive according to a standing heartbeat.
func (p *peers) noteContact(id raft.ServerID, at time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.get(id).contact = at
}

func (p *peers) silent(id raft.ServerID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	x := p.known[id]
	return x != nil && x.silent
}

func (p *peers) noteDeadConn(id raft.ServerID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.get(id).deadConn = time.Now()
}

// copyOf returns what is known about a replica now.
func (p *peers) copyOf(id raft.ServerID) peer {
	p.mu.Lock()
	defer p.mu.Unlock()
	return *p.get(id)
}

// heartbeat records whether a follower answered a heartbeat, and which run of raft answered (0 if
// unknown). It returns true if the follower may have lost its commit index, which raft does not
// store. Signs of this are an unanswered heartbeat before this one, another run, and a last index
// below the entries that the follower had confirmed.
func (p *peers) heartbeat(id raft.ServerID, answered bool, run, last uint64) (forgot bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	x := p.get(id)
	if !answered {
		x.silent, x.knownCommit = true, 0
		return false
	}
	if forgot = x.silent || x.run != run || last < x.match; forgot {
		x.knownCommit = 0
	}
	x.silent, x.run = false, run
	notify.Poke(p.heard)
	return forgot
}

// confirmed reports whether a majority of the voters has answered requests of the given term
// that were sent since the round began. This replica (self) counts as one that has answered.
func (p *peers) confirmed(round, term uint64, conf raft.Configuration, self raft.ServerID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	voters, votes := 0, 0
	for _, s := range conf.Servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if x := p.known[s.ID]; s.ID == self || x != nil && x.term == term && x.acked >= round {
			votes++
		}
	}
	return voters > 0 && votes > voters/2
}

// progress returns what this replica knows about another replica, as the leader of the given
// term.
func (p *peers) progress(id engine.NodeID, term uint64, n numbering) engine.PeerProgress {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := engine.PeerProgress{Node: id}
	if x := p.known[raft.ServerID(id)]; x != nil {
		out.Contact = x.contact
		if x.term == term {
			out.Match = n.through(x.match)
		}
	}
	return out
}

// installPause returns how long to wait before a snapshot is sent again.
func (p *peers) installPause(id raft.ServerID, index, term uint64) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	x := p.get(id)
	if x.installedIndex != index || x.installedTerm != term {
		return 0
	}
	return min(installPauseFirst<<min(x.installedTimes-1, 16), installPauseMax)
}

func (p *peers) installed(id raft.ServerID, req *raft.InstallSnapshotRequest) {
	p.mu.Lock()
	defer p.mu.Unlock()
	x := p.get(id)
	x.contact = time.Now()
	if x.inTerm(req.Term); x.term == req.Term {
		x.match = max(x.match, req.LastLogIndex)
	}
	if x.installedIndex != req.LastLogIndex || x.installedTerm != req.LastLogTerm {
		x.installedIndex, x.installedTerm, x.installedTimes = req.LastLogIndex, req.LastLogTerm, 0
	}
	x.installedTimes++
	notify.Poke(p.heard)
}

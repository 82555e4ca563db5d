package raftengine

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// raft sends an AppendEntries to every follower every CommitTimeout, even if there is nothing
// new. For each follower it keeps a connection and two goroutines. An idle group need not pay
// for that: once a follower has confirmed that it holds all entries and knows that they are
// committed, the transport ends raft's pipeline, and opens the next one only when there is
// something to send. Heartbeats continue, so a failed follower is noticed as before.

const (
	// pauseAfter is the shortest time between the last entry on a pipeline and the pipeline's end.
	pauseAfter = 3 * time.Second
	// pauseMax is the longest pause. After it, an AppendEntries checks that the follower's log
	// is still as the leader believes.
	pauseMax = 10 * time.Minute
)

// logEnd is the index of the newest entry given to the log store, with a signal for its
// changes. Invariant, under mu: while watched is true, somebody waits for the channel "changed",
// and wake will close it.
type logEnd struct {
	mu      sync.Mutex
	newest  uint64
	watched bool
	changed chan struct{}
}

func newLogEnd() *logEnd { return &logEnd{changed: make(chan struct{})} }

func (l *logEnd) watch() (newest uint64, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.watched = true
	return l.newest, l.changed
}

func (l *logEnd) last() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.newest
}

// appending is called before entries are stored, with the index of the last one.
func (l *logEnd) appending(index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.newest = index
	l.wake()
}

// interrupt makes all paused replications check whether they must continue.
func (l *logEnd) interrupt() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.wake()
}

// wake closes the channel "changed" if anybody watches it. The caller holds mu.
func (l *logEnd) wake() {
	if l.watched {
		close(l.changed)
		l.changed, l.watched = make(chan struct{}), false
	}
}

// pauseReplication pauses replication to a follower that is up to date. It returns false if the
// follower is not up to date. The pause ends before a new entry is stored, so the entry is not
// delayed. A follower that stops answering heartbeats does not end the pause.
func (t *transport) pauseReplication(id raft.ServerID) bool {
	term := t.ledTerm()
	first, changed := t.logEnd.watch()
	if term == 0 || !t.peers.isUpToDate(id, term, first) {
		return false
	}
	limit := time.NewTimer(pauseMax)
	defer limit.Stop()
	for {
		select {
		case <-changed:
		case <-limit.C:
			return true
		case <-t.closed:
			return true
		}
		var last uint64
		last, changed = t.logEnd.watch()
		if last != first || t.ledTerm() != term || !t.peers.isUpToDate(id, term, last) && !t.peers.silent(id) {
			return true
		}
	}
}

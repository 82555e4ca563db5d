package raftengine

import (
	"errors"
	"math"

	"github.com/hashicorp/raft"
)

// raft's leader stores an entry before it sends the entry, and counts itself as a holder once
// the store returns. So a write takes two fsyncs, one after the other: the leader's, then a
// follower's. In this engine, the leader's store returns at once and writes in the background,
// while the followers write too.
//
// Until that write is durable, the leader must not count as a holder. raft does count the
// leader, so one follower's response may make raft call the entry committed too early. Two
// rules make up for that:
//
//   - committedFSM.ApplyBatch waits for the write before it passes the entry to the host. Until
//     then no caller gets an outcome, and no read returns the entry's effect.
//   - transport.confine does not tell followers that the entry is committed.
//
// A leader that crashes before the write is durable restarts without the entries, as if it had
// never stored them. A leader that is voted out still has the entries in memory, so it votes
// for no candidate that lacks them.
//
// There is one background write at a time, and every other write to the store waits for it. So
// raft notices a store that fails or hangs, as it would without background writes.

// appendInBackground writes a leader's own entries while raft goes on.
func (s *store) appendInBackground(logs []*raft.Log) error {
	s.awaitWrite()
	if err := errors.Join(s.failure(), s.forgetPreviousMembers()); err != nil {
		return err
	}
	s.cache.add(logs)
	written := make(chan struct{})
	s.mu.Lock()
	s.writeDone = written
	s.mu.Unlock()
	s.firstUnwritten.Store(logs[0].Index)
	s.noteAppended(logs)
	go func() {
		defer close(written)
		if s.write(logs) != nil {
			return // the engine stops; the entries stay marked as unwritten
		}
		s.firstUnwritten.Store(0)
	}()
	return nil
}

// awaitWrite waits for the background write, if there is one.
func (s *store) awaitWrite() {
	s.mu.Lock()
	written := s.writeDone
	s.mu.Unlock()
	if written != nil {
		<-written
	}
}

// awaitDurable waits until the entries up to index are durable. It returns false if the write
// of these entries failed.
func (s *store) awaitDurable(index uint64) bool {
	if index <= s.durableIndex() {
		return true
	}
	s.awaitWrite()
	return index <= s.durableIndex()
}

// durableIndex returns the index up to which all entries are durable.
func (s *store) durableIndex() uint64 {
	if first := s.firstUnwritten.Load(); first != 0 {
		return first - 1
	}
	return math.MaxUint64
}

package raftengine

import (
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

// raft's transfer of leadership may wait for the goroutine that pauses, and refuses all proposals so long.
func TestTransferEndsPauseOfReplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		trans := &transport{peers: newPeers(nil), logEnd: newLogEnd(), closed: make(chan struct{}), ledTerm: func() uint64 { return 2 }}
		defer close(trans.closed)
		trans.logEnd.appending(7)
		trans.peers.answered("b", &raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 7, LeaderCommitIndex: 7}, &raft.AppendEntriesResponse{Term: 2, Success: true}, 0)
		ended := make(chan bool, 1)
		go func() { ended <- trans.pauseReplication("b") }()
		if synctest.Wait(); len(ended) > 0 {
			t.Fatal("the replication to a follower that is up to date does not pause")
		}
		trans.stopAwaiting("b", 2)
		if synctest.Wait(); len(ended) == 0 {
			t.Fatal("the pause goes on during a transfer")
		}
		if trans.pauseReplication("b") {
			t.Error("another pause has begun")
		}
	})
}

package raftengine

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// mutedRequests fails raft's single requests, and thus its heartbeats, once "muted" is set.
type mutedRequests struct {
	*transport
	muted *atomic.Bool
}

func (m mutedRequests) AppendEntries(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if m.muted.Load() {
		return errSilent
	}
	return m.transport.AppendEntries(id, to, req, resp)
}

// Both followers are in a newer term. Only the read's own heartbeats reach them, so raft leads until its lease ends.
func TestRefusedProbeConfirmsNoRead(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		var muted atomic.Bool
		for _, n := range c.Nodes {
			n.hooks.parts = func(p *raftParts) { p.transport = mutedRequests{p.transport.(*transport), &muted} }
		}
		l := c.settled()
		c.expectStable(l, 2*pauseAfter) // the pipelines end
		muted.Store(true)
		if _, err := l.E.ReadIndex(l.ctx(within)); err != nil {
			t.Fatalf("accepted probes: %v", err)
		}
		term, followers := l.E.ledTerm(), c.Others(l)
		followers[0].beat(followers[1], term+1)
		followers[1].beat(followers[0], term+1)
		if l.E.ledTerm() != term {
			t.Fatal("the leader has stepped down before the read")
		}
		if _, err := l.E.ReadIndex(l.ctx(within)); !errors.Is(err, engine.ErrNotLeader) {
			t.Errorf("refused probes: %v", err)
		}
	})
}

// A round can begin after its replica has voted for another leader, because watchRaft notices that later. A
// follower that is still in the old term then makes no majority.
func TestRoundCountsItsOwnReplicaOnlyAsLeaderOfItsTerm(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l := c.settled()
		term := l.E.ledTerm()
		for name, x := range map[string]struct {
			n    *node
			term uint64
			want bool
		}{
			"the leader":                 {l, term, true},
			"the leader of a later term": {l, term - 1, false},
			"a follower":                 {c.Others(l)[0], term, false},
		} {
			e := &replica{id: x.n.E.id, confs: x.n.E.confs, trans: &transport{peers: newPeers(func() {})}}
			e.raft.Store(x.n.E.raft.Load())
			round := readRound{term: x.term, number: e.trans.peers.newRound()}
			e.trans.peers.answered(c.Others(x.n)[0].E.id, &raft.AppendEntriesRequest{Term: x.term}, &raft.AppendEntriesResponse{Term: x.term, Success: true}, round.number)
			if got := e.isConfirmed(round); got != x.want {
				t.Errorf("%s: confirmed: %t", name, got)
			}
		}
	})
}

func TestOnlyVoterReadsWithoutItsLearner(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		l := c.settled()
		l.change(engine.AddLearner, c.add("", nil)) // it never starts
		time.Sleep(time.Second)
		if _, err := l.E.ReadIndex(l.ctx(time.Nanosecond)); err != nil { // no virtual time may pass
			t.Error(err)
		}
	})
}

// Each probe to the stopped follower fails, and raft's queue for VerifyLeader has room for 64 calls.
func TestReadsEndWhileRaftWaitsForTheDisk(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l := c.startAndWrite()
		c.Others(l)[0].Stop()
		time.Sleep(time.Second)
		defer l.disk.hang()()
		for range 3 { // raft's main goroutine waits for the write before its own
			l.Send("a")
			time.Sleep(10 * time.Millisecond)
		}
		for i := range 100 {
			if _, err := l.E.ReadIndex(l.ctx(within)); err != nil {
				t.Fatalf("read %d: %v", i+1, err)
			}
		}
	})
}

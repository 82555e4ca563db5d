package raftengine

import (
	"bytes"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// slowTerm is a backend that takes long to store one term.
type slowTerm struct {
	backend
	term uint64
}

func (b slowTerm) SetUint64(key []byte, v uint64) error {
	if bytes.Equal(key, keyCurrentTerm) && v == b.term {
		time.Sleep(100 * time.Millisecond)
	}
	return b.backend.SetUint64(key, v)
}

func headerOf(n *node) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(n.ID), Addr: []byte(n.ID)}
}

// beat sends a heartbeat in the name of n.
func (n *node) beat(to *node, term uint64) (resp raft.AppendEntriesResponse) {
	req := &raft.AppendEntriesRequest{RPCHeader: headerOf(n), Term: term}
	if err := n.E.trans.net.AppendEntries(raft.ServerID(to.ID), raft.ServerAddress(to.ID), req, &resp); err != nil {
		n.c.T.Error(err)
	}
	return resp
}

// A vote in a higher term arrives while the term of a heartbeat is being stored.
func TestHeartbeatDoesNotTakeTheTermBack(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		f, sender := c.inMemory().Nodes[0], c.add("", nil)
		f.hooks.backend = func(b backend) backend { return slowTerm{b, 5} }
		f.Start()
		sender.Start()
		answered := make(chan struct{})
		go func() { defer close(answered); sender.beat(f, 5) }()
		time.Sleep(50 * time.Millisecond)
		vote := &raft.RequestVoteRequest{RPCHeader: headerOf(c.Nodes[1]), Term: 6, LastLogIndex: 9, LastLogTerm: 5, LeadershipTransfer: true}
		var resp raft.RequestVoteResponse
		if err := sender.E.trans.net.RequestVote(raft.ServerID(f.ID), raft.ServerAddress(f.ID), vote, &resp); err != nil || !resp.Granted {
			t.Fatalf("%+v, %v", resp, err)
		}
		<-answered
		if running, stored := f.E.raft.Load().CurrentTerm(), f.E.store.term.Load(); running != 6 || stored != 6 {
			t.Errorf("after a vote in term 6, the term is %d, and %d is stored", running, stored)
		}
	})
}

func TestHeartbeatOfANewerTermEndsTheLeaderLoop(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l, sender := c.Leader(), c.add("", nil)
		sender.Start()
		l.Write("a")
		r := l.E.raft.Load()
		<-r.LeaderCh()
		sender.beat(l, r.CurrentTerm()+1)
		synctest.Wait()
		if len(r.LeaderCh()) == 0 {
			t.Error("raft's main goroutine still acts as leader")
		}
	})
}

func TestFastPath(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		f := c.Others(l)[0]
		f.Host.UntilThrough(l.Write("a"))
		term := l.E.ledTerm()
		try := func(n *node, term uint64, fast func(raft.RPC)) bool {
			return n.E.trans.tryFastPath(fast, raft.RPC{}, term)
		}
		for _, x := range []struct {
			n    *node
			term uint64
			want bool
		}{{f, term - 1, true}, {f, term, true}, {f, term + 1, false}, {l, term - 1, true}, {l, term, false}, {l, term + 1, false}} {
			if got := try(x.n, x.term, func(raft.RPC) {}); got != x.want {
				t.Errorf("leader: %v; a heartbeat of term %d in term %d takes the fast path: %v", x.n == l, x.term, term, got)
			}
		}

		// An election begins after a heartbeat has passed the check.
		try(f, term, func(raft.RPC) {
			f.E.passToRaft(raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: headerOf(l)}, RespChan: make(chan raft.RPCResponse, 1)})
			synctest.Wait()
			if now := f.E.store.term.Load(); now != term {
				t.Errorf("the term went from %d to %d during a heartbeat on the fast path", term, now)
			}
			if err := (raftStable{f.E.store}).SetUint64(keyCurrentTerm, term); err != nil { // as raft does if it finds a candidate
				t.Error(err)
			}
			if try(f, term, func(raft.RPC) {}) {
				t.Error("another heartbeat takes the fast path")
			}
		})
		synctest.Wait()
		if now := f.E.store.term.Load(); now != term+1 {
			t.Errorf("term %d after the heartbeat, want %d", now, term+1)
		}
	})
}

func TestTermGuardAdmitsOnlyTheNewestTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newTermGuard()
		g.change(5)
		expect := func(when string, want uint64) {
			for term := uint64(4); term <= 7; term++ {
				entered := g.enter(term)
				if entered {
					g.leave()
				}
				if entered != (term == want) {
					t.Errorf("%s, a heartbeat of term %d enters: %t", when, term, entered)
				}
			}
		}
		expect("in term 5", 5)
		g.enter(5)
		go g.change(6)
		synctest.Wait()
		expect("while term 6 waits", 0) // otherwise heartbeats could hold it up without end
		g.leave()
		synctest.Wait()
		expect("in term 6", 6)
	})
}

// On the fast path, raft would store the term a second time, beside its main goroutine.
func TestNoFastPathWhileTheHeartbeatsTermIsStored(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		r := c.Others(c.settled())[0].E.raft.Load()
		trans := &transport{raft: new(atomic.Pointer[raft.Raft]), terms: newTermGuard()}
		next := r.CurrentTerm() + 1
		trans.terms.change(next)
		if trans.tryFastPath(func(raft.RPC) {}, raft.RPC{}, next) {
			t.Error("a heartbeat takes the fast path before raft has started")
		}
		trans.raft.Store(r)
		if trans.tryFastPath(func(raft.RPC) {}, raft.RPC{}, next) {
			t.Error("a heartbeat takes the fast path before raft is in its term")
		}
	})
}

// A leader would keep its lease by followers that can store nothing.
func TestHeartbeatIsRefusedWhileStorageHangs(t *testing.T) {
	trans, _ := newScriptedTransport()
	trans.gate.set(true)
	close(trans.closed) // no raft would take the heartbeat
	response := make(chan raft.RPCResponse, 1)
	trans.answerHeartbeat(nil, raft.RPC{Command: &raft.AppendEntriesRequest{Term: 3}, RespChan: response})
	if err := (<-response).Error; !errors.Is(err, errStorageHangs) {
		t.Error(err)
	}
}

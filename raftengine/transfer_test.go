package raftengine

import (
	"bytes"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// failTransfersDuringASnapshot starts the group, and lets its leader try twice to hand over to a follower that is
// receiving a snapshot. The snapshot stalls until the returned function is called.
func failTransfersDuringASnapshot(c *cluster) (l *node, resume func()) {
	var first atomic.Bool
	sending, resumed := make(chan struct{}), make(chan struct{})
	c.tap(func(conn net.Conn, _ bool, b []byte) (int, error) {
		if bytes.Contains(b, []byte("the state")) && !first.Swap(true) {
			close(sending)
			<-resumed
		}
		return conn.Write(b)
	})
	c.option(trailingLogsOption, "0").Start()
	l = c.Leader()
	f := c.Others(l)[0]
	f.Stop()
	for range 3 {
		l.Write(numbered("a", 2*maxAppendEntries)...)
		l.Snapshot("the state")
	}
	f.Start()
	<-sending
	for range 2 {
		if err := l.E.Transfer(l.ctx(within), f.ID); !errors.Is(err, engine.ErrDeadline) {
			c.T.Errorf("a transfer to a follower that lacks entries: %v", err)
		}
	}
	return l, sync.OnceFunc(func() { close(resumed) })
}

// raft's own second transfer would refuse all proposals until the snapshot has arrived.
func TestFailedTransfersDoNotHoldProposals(t *testing.T) {
	bubble(t, 3, func(_ *testing.T, c *cluster) {
		l, resume := failTransfersDuringASnapshot(c)
		defer resume()
		l.Write("meanwhile")
	})
}

// After raft's own transfers, this replica would refuse all proposals in every later term (hashicorp/raft#696).
func TestLeadsAgainAfterFailedTransfers(t *testing.T) {
	bubble(t, 3, func(_ *testing.T, c *cluster) {
		l, resume := failTransfersDuringASnapshot(c)
		defer resume()
		l.Cut()
		c.Until("the leader has stepped down", func() bool { return l.E.Status().Role != engine.RoleLeader })
		l.Heal()
		resume()
		c.Until("it leads again", func() bool {
			for _, n := range c.Others(l) {
				_ = n.E.Transfer(n.ctx(within), l.ID) // only the leader can
			}
			return l.E.Status().Role == engine.RoleLeader
		})
		l.Write("in a later term")
	})
}

// A follower that has stopped in an idle group has as many entries as the other.
func TestTransferToAnyPassesOverASilentFollower(t *testing.T) {
	for away := range 2 {
		bubble(t, 3, func(t *testing.T, c *cluster) {
			c.Start()
			l := c.Leader()
			stopped := c.Others(l)[away]
			stopped.Host.UntilThrough(l.Write("a"))
			stopped.Stop()
			time.Sleep(time.Minute) // virtual
			if err := l.E.Transfer(l.ctx(within), ""); err != nil {
				t.Errorf("while %s is stopped: %v", stopped.ID, err)
			}
		})
	}
}

// An entry that the successor lacks would cost it the election, and the group its leader.
func TestCancelledTransferLetsTheElectionEnd(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		l := c.Leader()
		to := c.Others(l)[0]
		to.Host.UntilThrough(l.Write("a"))
		term := l.E.Status().Term
		release := to.disk.hang() // it cannot store its new term yet
		if err := l.E.Transfer(l.ctx(markerRetry), to.ID); err == nil {
			t.Error("the transfer has not waited for the successor's disk")
		}
		time.Sleep(2 * markerRetry) // virtual
		release()
		c.Until("another term has a leader", func() bool { return c.Leader().E.Status().Term > term })
		if got := c.Leader(); got != to || got.E.Status().Term != term+1 {
			t.Errorf("%s leads in term %d, want %s in term %d", got.ID, got.E.Status().Term, to.ID, term+1)
		}
	})
}

// raft reports each failed heartbeat, and so wakes watchRaft more often than a marker is due.
func TestFailedTransferWithAShortHeartbeatHoldsNoProposals(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().option(heartbeatOption, "80ms").Start()
		l := c.Leader()
		f := c.Others(l)[0]
		f.Host.UntilThrough(l.Write("first"))
		if err := f.E.Close(f.ctx(within)); err != nil { // its node runs on, as after an error of its disk
			t.Fatal(err)
		}
		if l.E.Transfer(l.ctx(within), f.ID) == nil {
			t.Fatal("the transfer has succeeded")
		}
		l.Write("after")
	})
}

// The successor of a transfer to any voter must have the whole log, as confirmed in the present term.
func TestWhoMaySucceed(t *testing.T) {
	bubble(t, 2, func(t *testing.T, c *cluster) {
		l := c.settled()
		f, learner := c.Others(l)[0], c.addStarted()
		l.change(engine.AddLearner, learner)
		learner.Host.UntilThrough(l.Write("on all"))
		f.Cut()
		time.Sleep(10 * time.Millisecond)
		term, last := l.E.ledTerm(), l.E.trans.logEnd.last()
		l.E.trans.peers.answered(l.E.id, &raft.AppendEntriesRequest{Term: term, PrevLogEntry: last}, &raft.AppendEntriesResponse{Term: term, Success: true}, 0)
		for _, x := range []struct {
			term, match uint64
			want        raft.ServerID
		}{{term, last, f.E.id}, {term, last - 1, ""}, {term - 1, last, ""}} {
			l.E.trans.peers.mu.Lock()
			*l.E.trans.peers.get(f.E.id) = peer{term: x.term, match: x.match}
			l.E.trans.peers.mu.Unlock()
			if got, _ := awaitSuccessor(l.ctx(time.Millisecond), l.E, "", term); got.ID != x.want {
				t.Errorf("the log ends at %d in term %d; for %+v it chooses %q", last, term, x, got.ID)
			}
		}
		if got, err := awaitSuccessor(l.ctx(time.Millisecond), l.E, "", term-1); got.ID != "" || err != nil {
			t.Errorf("after its term: %q, %v", got.ID, err)
		}
	})
}

// Otherwise a successor might never have the whole log.
func TestProposalsWaitDuringATransfer(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l := c.settled()
		f := c.Others(l)[0]
		f.Cut()
		last := l.Write("not on the successor")
		go l.E.Transfer(l.ctx(within), f.ID)
		c.Until("the transfer has begun", l.E.transferring.Load)
		ref := l.Send("waits")[0]
		time.Sleep(100 * time.Millisecond)
		if got := l.E.Status().Last; got != last {
			t.Errorf("the log has grown from %d to %d", last, got)
		}
		if o := l.Outcome(ref); o.Err != nil {
			t.Errorf("after the failed transfer: %v", o.Err)
		}
	})
}

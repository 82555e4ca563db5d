package raftengine

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/hashicorp/raft"
)

// empty stops a replica and deletes its files.
func (n *node) empty() {
	n.c.T.Helper()
	n.Stop()
	if err := errors.Join(os.RemoveAll(n.Config.Dir), os.MkdirAll(n.Config.Dir, 0o700)); err != nil {
		n.c.T.Fatal(err)
	}
	n.Config.Bootstrap = nil // as a node does for a replica that ran before
}

// pausedLog blocks raft's main goroutine at its next append, so that a leader does not notice the end of its lease.
type pausedLog struct {
	raftLog
	pause chan (<-chan struct{})
}

func (l pausedLog) StoreLogs(logs []*raft.Log) error {
	select {
	case resumed := <-l.pause:
		<-resumed
	default:
	}
	return l.raftLog.StoreLogs(logs)
}

// formerLeader starts a group, and returns a replica that still takes itself for the leader. The others have elected
// the result "next", which has acknowledged a write. The former leader is cut off from them.
func (c *cluster) formerLeader() (former, next *node, resume func()) {
	pause, resumed := make(chan (<-chan struct{}), 1), make(chan struct{})
	for _, n := range c.Nodes {
		n.hooks.parts = func(p *raftParts) { p.log = pausedLog{p.log.(raftLog), pause} }
	}
	c.Start()
	former = c.Leader()
	at := former.Write("first")
	for _, n := range c.Nodes {
		n.Host.UntilThrough(at)
	}
	pause <- resumed
	former.Send("paused")
	for _, n := range c.Others(former) {
		n.Faults.Cut(former.ID, streamnet.BothWays)
	}
	next = c.Leader(c.Others(former)...)
	next.Write("acknowledged")
	return former, next, func() { close(resumed) }
}

// expectNoQuorum checks that a former leader confirms no read, and that a follower takes neither its entries nor its snapshot.
func (former *node) expectNoQuorum(f *node) {
	t := former.c.T
	t.Helper()
	time.Sleep(3 * time.Second)
	if at, err := former.E.ReadIndex(former.ctx(3 * time.Second)); err == nil {
		t.Errorf("the former leader confirms a read at %d\n%s", at, former.c.Describe())
	}
	term, send := former.E.store.term.Load(), former.E.trans.net
	entries := &raft.AppendEntriesRequest{RPCHeader: headerOf(former), Term: term, Entries: entries(1, 1, 1)}
	var stored raft.AppendEntriesResponse
	if send.AppendEntries(f.E.id, raft.ServerAddress(f.ID), entries, &stored); stored.Success {
		t.Error("the former leader's entries are acknowledged")
	}
	snapshot := &raft.InstallSnapshotRequest{
		RPCHeader: headerOf(former), SnapshotVersion: 1, Term: term, LastLogIndex: 3, LastLogTerm: term,
		Configuration: raft.EncodeConfiguration(configurationOf(former.c.First)), ConfigurationIndex: 1,
	}
	var installed raft.InstallSnapshotResponse
	if send.InstallSnapshot(f.E.id, raft.ServerAddress(f.ID), snapshot, &installed, readerFunc(func() {})); installed.Success {
		t.Error("the former leader's snapshot is acknowledged")
	}
}

func TestEmptiedVoterGivesAFormerLeaderNoQuorum(t *testing.T) {
	withAndWithoutStock(t, 3, func(t *testing.T, c *cluster) {
		former, next, resume := c.formerLeader()
		emptied := c.Others(former, next)[0]
		next.Stop()
		emptied.empty()
		emptied.Heal()
		emptied.Start()
		former.expectNoQuorum(emptied)

		resume()
		next.Heal()
		next.Start()
		emptied.Host.UntilThrough(c.Leader(next).Write("after"))
	})
}

// The present leader is confirmed, but none of its entries has arrived, so raft has not stored its term.
func TestEmptiedVoterRefusesAFormerLeaderAfterARestart(t *testing.T) {
	bubble(t, 5, func(t *testing.T, c *cluster) {
		former, next, resume := c.formerLeader()
		defer resume()
		emptied := c.Others(former, next)[0]
		emptied.empty()
		emptied.hooks.parts = deaf
		emptied.Start()
		term := next.E.ledTerm()
		c.Until("it has learned the term", func() bool { end, _ := emptied.E.healer.LostEnd.Get(); return end.Term == term })
		emptied.Stop()
		emptied.hooks.parts = nil
		emptied.Cut()
		emptied.Faults.Heal(former.ID)
		emptied.Start()
		former.expectNoQuorum(emptied)
	})
}

// deafTransport passes no request to raft but the heartbeats of its present term.
type deafTransport struct{ *transport }

func deaf(p *raftParts) { p.transport = deafTransport{p.transport.(*transport)} }

func (deafTransport) Consumer() <-chan raft.RPC { return nil }

func TestEmptiedVoterReturnsToAnIdleGroup(t *testing.T) {
	withAndWithoutStock(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		l := c.Leader()
		emptied, at := c.Others(l)[0], l.Write("first")
		time.Sleep(2 * pauseAfter)
		emptied.empty()
		emptied.Start()
		emptied.Host.UntilThrough(at)
		c.Others(l, emptied)[0].Stop()
		l.Write("needs the emptied voter")
	})
}

// The new member is promoted at once. From then on, the other voters are no majority without it.
func TestNewMemberReplacesADeadVoter(t *testing.T) {
	withAndWithoutStock(t, 3, func(t *testing.T, c *cluster) {
		l := c.startAndWrite()
		dead := c.Others(l)[0]
		dead.Stop()
		fresh := c.addStarted()
		fresh.Faults.Delay(l.ID, 20*time.Millisecond, 0)
		l.change(engine.AddLearner, fresh)
		l.change(engine.Promote, fresh)
		l.change(engine.Remove, dead)
		fresh.Host.UntilThrough(l.Write("after"))
	})
}

// firstAppendOnly holds each later append until the replica stops.
type firstAppendOnly struct {
	raftLog
	done <-chan struct{}
}

func (l firstAppendOnly) StoreLogs(logs []*raft.Log) error {
	if logs[0].Index > 1 {
		<-l.done
		return errStopped
	}
	return l.raftLog.StoreLogs(logs)
}

// The first entries name the founder as the only voter, and the founder lacks the acknowledged write.
func TestEmptiedVoterDoesNotAskAnOutdatedMembership(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		bubble(t, 1, func(t *testing.T, c *cluster) {
			founder := c.startAndWrite()
			founder.Write(numbered("x", maxAppendEntries)...)
			l, emptied := c.addStarted(), c.addStarted()
			for _, n := range []*node{l, emptied} {
				founder.change(engine.AddLearner, n)
				founder.change(engine.Promote, n)
			}
			if err := founder.E.Transfer(founder.ctx(within), l.ID); err != nil {
				t.Fatal(err)
			}
			founder.Host.UntilThrough(c.Leader(l).Write("on all"))
			founder.Stop()
			acknowledged := l.Write("acknowledged")
			founder.hooks.parts = deaf
			founder.Start()
			time.Sleep(time.Second)

			emptied.empty()
			emptied.hooks.parts = func(p *raftParts) {
				p.log = firstAppendOnly{p.log.(raftLog), p.transport.(*transport).closed}
			}
			emptied.Start()
			c.Until("it has the first membership", func() bool { return emptied.E.Status().Membership.ID == 1 })
			if restarts {
				l.Stop()
				emptied.Stop()
				emptied.Start()
			}
			l.Stop()
			time.Sleep(10 * time.Second)
			if end := emptied.E.healer.LastEntry(); end.Index < uint64(acknowledged) {
				t.Errorf("restarts %v: it would vote for a log that ends at %+v, without entry %d", restarts, end, acknowledged)
			}
		})
	}
}

// The snapshot has the leader's last entry, so no append follows it.
func TestSnapshotAloneCompletesAnEmptiedVoter(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		_, emptied := c.needSnapshot(func(int) {})
		emptied.empty()
		emptied.Start()
		c.Until("it votes again", func() bool { _, lost := emptied.E.healer.LostEnd.Get(); return !lost })
	})
}

package raftengine

import (
	"context"
	"encoding/binary"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/raftengine/internal/idle"
)

// The format of shared heartbeats: the sizes of a frame's header and of an item, and the kind of a standing one.
const heartbeatFrameBytes, heartbeatBytes, beatStanding = 4, 33, 1

func TestIdleGroupUsesStandingHeartbeats(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		var items, frames atomic.Int64
		c.inMemory().tap(func(c net.Conn, shared bool, b []byte) (int, error) {
			if shared && len(b) >= heartbeatFrameBytes {
				frames.Add(1)
				items.Add(int64(binary.BigEndian.Uint16(b[2:])))
			}
			return c.Write(b)
		})
		c.Start()
		l := c.Leader()
		l.Write("a")
		c.expectStable(l, 10*time.Second)
		items.Store(0)
		frames.Store(0)
		for range 600 {
			c.expectStable(l, 100*time.Millisecond)
			for _, f := range c.Nodes {
				if s := f.E.Status(); time.Since(s.LeaderContact) > time.Second {
					t.Fatalf("%s heard from its leader %v ago", f.ID, time.Since(s.LeaderContact))
				}
			}
		}
		// If each heartbeat were sent separately, there would be 600 in this minute: to two
		// followers, five times a second.
		if n := items.Load(); n == 0 || n > 60 {
			t.Errorf("%d heartbeats in a minute, in %d frames", n, frames.Load())
		}
	})
}

// A standing heartbeat stays valid for several heartbeat timeouts (package idle). When a leader
// stops, the standing heartbeats that it has sent must end. When a follower stops, the standing
// heartbeat that it has received must end. Both must happen even if the replica's node keeps
// running, and other groups keep the connections between the nodes alive.
func TestStandingHeartbeatEndsWithItsReplica(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		group := c.startGroup(1)
		led := func() (i int, e *replica) {
			for i, e := range group {
				if e != nil && e.Status().Role == engine.RoleLeader {
					return i, e
				}
			}
			return -1, nil
		}
		time.Sleep(10 * time.Second)
		i, l := led()
		if l == nil {
			t.Fatal("no leader")
		}
		if err := l.Close(context.Background()); err != nil {
			t.Fatal(err)
		}
		group[i] = nil
		since := time.Now()
		for time.Since(since) < idle.StandsFor*defaultHeartbeat && l != nil {
			time.Sleep(10 * time.Millisecond)
			if _, now := led(); now != nil {
				l = nil
			}
		}
		if l != nil {
			t.Errorf("a leader that stopped was not replaced in %v", time.Since(since))
		}
		time.Sleep(10 * time.Second)
		i, l = led()
		f := group[(i+1)%3]
		if f == nil {
			f = group[(i+2)%3]
		}
		if err := f.Close(context.Background()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * defaultHeartbeat)
		if l.Status().Role == engine.RoleLeader {
			t.Error("a leader without a majority still leads")
		}
		closeAll(group)
	})
}

func closeAll(groups ...[]*replica) {
	for _, e := range slices.Concat(groups...) {
		if e != nil {
			_ = e.Close(context.Background())
		}
	}
}

// A standing heartbeat must not confirm a read: the leader may have been replaced without
// noticing.
func TestStandingHeartbeatConfirmsNoRead(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		l.Write("a")
		c.expectStable(l, 10*time.Second)
		c.Until("both followers have standing heartbeats", func() bool { return l.E.trans.idle.CountStanding(l.E.ledTerm()) == 2 })
		l.Cut()
		read := make(chan error, 1)
		l.E.ReadIndexAsync(func(_ engine.Position, err error) { read <- err })
		synctest.Wait()
		l.E.raft.Load().VerifyLeader() // raft sends heartbeats now, while the standing ones are valid
		if err := <-read; err == nil {
			t.Error("a leader without a majority has confirmed a read")
		}
	})
}

// A leader stops while a standing heartbeat is in flight.
func TestStoppedLeaderLeavesNoStandingHeartbeat(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		ending, sent := engine.UUID{8, 1}, make(chan struct{}, 1)
		tap := func(c net.Conn, shared bool, b []byte) (int, error) {
			for i := heartbeatFrameBytes; shared && i+heartbeatBytes <= len(b); i += heartbeatBytes {
				if kind, group := b[i+4], engine.UUID(b[i+5:]); group == ending && kind == beatStanding {
					notify.Poke(sent)
				}
			}
			return c.Write(b)
		}
		for _, n := range c.inMemory().Nodes {
			n.Connect()
			defer n.Down()
			n.Config.Streams = &tappedStreams{n.Streams, tap}
		}
		group, other := c.startGroup(1), c.startGroup(2) // the second group keeps the nodes' connections alive
		defer closeAll(group, other)
		time.Sleep(10 * time.Second)
		i := slices.IndexFunc(group, func(e *replica) bool { return e.ledTerm() != 0 })
		for len(sent) > 0 {
			<-sent
		}
		<-sent
		if err := group[i].Close(context.Background()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(idle.StandsFor * defaultHeartbeat)
		if !slices.ContainsFunc(group, func(e *replica) bool { return e.ledTerm() != 0 }) {
			t.Error("a leader that stopped was not replaced")
		}
	})
}

// A read that failed because leadership ended must not prevent standing heartbeats in the next
// term.
func TestStandingHeartbeatsAfterAnAbortedRead(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		old := c.Leader()
		old.Cut()
		if _, err := old.E.ReadIndex(old.ctx(within)); err == nil {
			t.Fatal("a leader without a majority has confirmed a read")
		}
		now := c.Leader(c.Others(old)...)
		old.Heal()
		old.Host.UntilThrough(now.Write("a"))
		if err := now.E.Transfer(now.ctx(within), old.ID); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		if n := old.E.trans.idle.CountStanding(old.E.ledTerm()); n != 2 {
			t.Errorf("%d standing heartbeats, want 2", n)
		}
	})
}

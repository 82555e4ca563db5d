package raftengine

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// slowStreams sends raft's requests to one node at a limited rate.
type slowStreams struct {
	engine.Streams
	to        engine.NodeID
	perSecond int
	sent      *atomic.Int64 // bytes
}

type slowConn struct {
	net.Conn
	link slowStreams
}

func (s slowStreams) Dial(ctx context.Context, to engine.NodeID, plane engine.Plane, g engine.GroupIdentity) (net.Conn, error) {
	c, err := s.Streams.Dial(ctx, to, plane, g)
	if err != nil || to != s.to || plane != engine.PlaneRaft {
		return c, err
	}
	return slowConn{c, s}, nil
}

func (c slowConn) Write(b []byte) (int, error) {
	time.Sleep(time.Duration(len(b)) * time.Second / time.Duration(c.link.perSecond))
	n, err := c.Conn.Write(b)
	c.link.sent.Add(int64(n))
	return n, err
}

// slowFollower starts a group. Its third replica is stopped, and is behind a slow link.
// The result "sent" counts the bytes that the first leader sends over that link.
func slowFollower(c *cluster, perSecond int) (leader, follower *node, sent *atomic.Int64) {
	follower = c.Nodes[2]
	counts := map[*node]*atomic.Int64{}
	for _, n := range c.inMemory().option(trailingLogsOption, "0").Others(follower) {
		count := new(atomic.Int64)
		counts[n] = count
		n.changeStreams(func(s engine.Streams) engine.Streams { return slowStreams{s, follower.ID, perSecond, count} })
		n.Start()
	}
	leader = c.Leader()
	return leader, follower, counts[leader]
}

// The snapshot takes 10 s to send, and the leader compacts its log every second.
func TestCatchUpWhileTheLeaderCompacts_extended(t *testing.T) {
	const link = 20_000
	for name, written := range map[string]int{"slower writes": link * 7 / 10, "faster writes": link * 2} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				l, f, _ := slowFollower(c, link)
				var longest engine.Position
				for second := range 100 {
					if second == 3 {
						f.Start()
					}
					l.Write(strings.Repeat("e", written))
					l.Snapshot(strings.Repeat("s", 10*link))
					s := l.E.Status()
					longest = max(longest, s.Last-s.First)
					time.Sleep(time.Second)
				}
				lag, installs := l.Host.Through()-f.Host.Through(), len(f.Host.Installs())
				if written < link && (lag > 2 || installs != 1) {
					t.Errorf("the follower lacks %d entries after %d snapshots", lag, installs)
				}
				if longest > 12*(backlogFactor+1) {
					t.Errorf("the leader has kept %d entries", longest)
				}
			})
		})
	}
}

// The entries that the follower lacks take longer to send than raft allows for one request.
func TestCatchUpOverASlowLink(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		const link = 50_000
		l, f, _ := slowFollower(c, link)
		last := l.Write(strings.Repeat("a", 15*link), strings.Repeat("b", 15*link))
		f.Start()
		f.Host.UntilThrough(last)
		f.Host.UntilThrough(l.Write(strings.Repeat("c", 15*link))) // on a pipeline
	})
}

// The follower would refuse the request, which takes a minute. Until then it would share the link with the next leader's.
func TestFormerLeaderGivesUpALargeRequest(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		const link = 50_000
		l, f, sent := slowFollower(c, link)
		last := l.Write(slices.Repeat([]string{strings.Repeat("a", 10*link)}, 6)...)
		f.Start()
		for sent.Load() < link {
			time.Sleep(time.Second)
		}
		again := &raft.AppendEntriesRequest{Term: l.E.ledTerm(), PrevLogEntry: 1}
		if err := l.E.Transfer(l.ctx(within), c.Others(l, f)[0].ID); err != nil {
			t.Fatal(err)
		}
		before := sent.Load()
		time.Sleep(time.Minute)
		if more := sent.Load() - before; more > link*int64(transportTimeout/time.Second)+progressBytes {
			t.Errorf("the former leader has sent %d more bytes", more)
		}
		if err := l.E.trans.AppendEntries(raft.ServerID(f.ID), raft.ServerAddress(f.ID), again, new(raft.AppendEntriesResponse)); !errors.Is(err, errTermEnded) {
			t.Errorf("another request of its term: %v", err)
		}
		f.Host.UntilThrough(last)
	})
}

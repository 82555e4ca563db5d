package raftengine

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// slowStreams sends raft's requests to one node at a limited rate.
type slowStreams struct {
	engine.Streams
	to        engine.NodeID
	perSecond int
}

type slowConn struct {
	net.Conn
	perSecond int
}

func (s slowStreams) Dial(ctx context.Context, to engine.NodeID, plane engine.Plane, g engine.GroupIdentity) (net.Conn, error) {
	c, err := s.Streams.Dial(ctx, to, plane, g)
	if err != nil || to != s.to || plane != engine.PlaneRaft {
		return c, err
	}
	return slowConn{c, s.perSecond}, nil
}

func (c slowConn) Write(b []byte) (int, error) {
	time.Sleep(time.Duration(len(b)) * time.Second / time.Duration(c.perSecond))
	return c.Conn.Write(b)
}

// slowFollower starts a group. Its third replica is stopped, and is behind a slow link.
func slowFollower(c *cluster, perSecond int) (leader, follower *node) {
	follower = c.Nodes[2]
	for _, n := range c.inMemory().option(trailingLogsOption, "0").Others(follower) {
		n.changeStreams(func(s engine.Streams) engine.Streams { return slowStreams{s, follower.ID, perSecond} })
		n.Start()
	}
	return c.Leader(), follower
}

// The snapshot takes 10 s to send, and the leader compacts its log every second.
func TestCatchUpWhileTheLeaderCompacts_extended(t *testing.T) {
	const link = 20_000
	for name, written := range map[string]int{"slower writes": link * 7 / 10, "faster writes": link * 2} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				l, f := slowFollower(c, link)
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
		l, f := slowFollower(c, link)
		last := l.Write(strings.Repeat("a", 15*link), strings.Repeat("b", 15*link))
		f.Start()
		f.Host.UntilThrough(last)
		f.Host.UntilThrough(l.Write(strings.Repeat("c", 15*link))) // on a pipeline
	})
}

package raftengine

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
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

// raft's own deadline for this snapshot is 160 s.
func TestFrozenReceiverOfASnapshotDoesNotPinTheLog(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().option(trailingLogsOption, "0").Start()
		l := c.Leader()
		f := c.Others(l)[0]
		f.Stop()
		var sent engine.Position
		for _, payload := range []string{"older", strings.Repeat("s", 4<<20)} {
			l.Write(numbered("a", 3)...)
			sent = l.Snapshot(payload)
		}
		frozen, thaw := make(chan struct{}), make(chan struct{})
		defer close(thaw)
		f.Config.SnapshotFits = func(engine.NodeID, int64) bool { // the follower reads no further
			select {
			case frozen <- struct{}{}:
			case <-thaw:
			}
			<-thaw
			return true
		}
		f.Start()
		<-frozen
		isPinned := func() bool {
			for range 2 {
				l.Write("b")
				l.Snapshot("newer")
			}
			return l.E.Status().First <= sent
		}
		if time.Sleep(sendStallMax - time.Second); !isPinned() {
			t.Error("the leader has deleted entries that the follower needs after a short pause")
		}
		if time.Sleep(2 * time.Second); isPinned() {
			t.Error("the leader still keeps its log for the follower")
		}
	})
}

// rawSnapshots sends a snapshot over one connection, and takes any byte as the response.
type rawSnapshots struct {
	*raft.NetworkTransport
	conn net.Conn
}

func (r rawSnapshots) InstallSnapshot(_ raft.ServerID, _ raft.ServerAddress, _ *raft.InstallSnapshotRequest, _ *raft.InstallSnapshotResponse, data io.Reader) error {
	_, err := io.CopyBuffer(r.conn, data, make([]byte, 1))
	if err == nil {
		_, err = r.conn.Read(make([]byte, 1))
	}
	return err
}

func TestSenderGivesUpOnlyAStalledSnapshot(t *testing.T) {
	const size, parts = 1024 * installRate, 30
	const responseMax = installWait + 1024*time.Second
	for name, c := range map[string]struct {
		perPart, response time.Duration
		ends              bool
	}{
		"slow parts":    {perPart: sendStallMax - 1, ends: true},
		"stalled parts": {perPart: sendStallMax + 1},
		"slow response": {response: responseMax - 1, ends: true},
		"no response":   {response: responseMax + 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			layer := &streamLayer{conns: map[*layerConn]struct{}{}}
			dial := func(to raft.ServerID) (near, far net.Conn) {
				near, far = net.Pipe()
				return must(layer.track(&layerConn{Conn: near, to: to})), far
			}
			near, far := dial("b")
			other, _ := dial("c")
			trans := &transport{layer: layer, net: rawSnapshots{conn: near}, log: slog.New(slog.DiscardHandler)}
			result := make(chan error, 1)
			go func() {
				result <- trans.sendSnapshot("b", "b", &raft.InstallSnapshotRequest{Size: size}, nil, strings.NewReader(strings.Repeat("s", parts)))
			}()
			for range parts {
				time.Sleep(c.perPart)
				_, _ = far.Read(make([]byte, 1))
			}
			time.Sleep(c.response)
			_, _ = far.Write([]byte{1})
			if err := <-result; (err == nil) != c.ends {
				t.Errorf("%s: %v", name, err)
			}
			time.Sleep(2 * responseMax)
			isOpen := func(c net.Conn) bool { return c.SetReadDeadline(time.Time{}) == nil }
			if isOpen(near) != c.ends || !isOpen(other) {
				t.Errorf("%s: the connection to the receiver is open: %t; to another follower: %t", name, isOpen(near), isOpen(other))
			}
		})
	}
}

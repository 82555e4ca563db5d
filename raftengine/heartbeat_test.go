package raftengine

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/testkit/enginerig"
	"github.com/hashicorp/raft"
)

// isShared reports whether a connection with this plane and group is one that all groups of a node
// share. The group's ID is then empty.
func isShared(plane engine.Plane, g engine.GroupIdentity) bool {
	return plane == engine.PlaneRaft && g.ID == engine.UUID{}
}

// unsharedStreams are the streams of an older release, whose groups share no connection.
type unsharedStreams struct{ engine.Streams }

func (s unsharedStreams) Listen(p engine.Plane, g engine.GroupIdentity) (engine.PeerListener, error) {
	if isShared(p, g) {
		return nil, fmt.Errorf("no such listener")
	}
	return s.Streams.Listen(p, g)
}

func (s unsharedStreams) Dial(ctx context.Context, to engine.NodeID, p engine.Plane, g engine.GroupIdentity) (net.Conn, error) {
	if isShared(p, g) {
		return nil, &engine.RefusedError{To: to, Code: engine.RefusedListener}
	}
	return s.Streams.Dial(ctx, to, p, g)
}

// changeStreams changes the streams that the replica gets at its next start.
func (n *node) changeStreams(change func(engine.Streams) engine.Streams) {
	n.New = func(conf engine.Config) (*replica, error) {
		conf.Streams = change(conf.Streams)
		return start(context.Background(), conf, n.hooks)
	}
}

// expectStable fails the test if the group's leader or term changes within d.
func (c *cluster) expectStable(l *node, d time.Duration) {
	c.T.Helper()
	term := l.E.Status().Term
	time.Sleep(d) // takes no real time: the tests run in synctest bubbles
	if s := l.E.Status(); s.Role != engine.RoleLeader || s.Term != term {
		c.T.Fatalf("leadership of term %d did not last:\n%s", term, c.Describe())
	}
}

func TestHeartbeatsWithAnOlderRelease(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory()
		old := c.Nodes[0]
		old.changeStreams(func(s engine.Streams) engine.Streams { return unsharedStreams{s} })
		c.Start()
		for _, n := range []*node{c.Nodes[1], old} {
			if l := c.Leader(); l != n {
				if err := l.E.Transfer(l.ctx(within), n.ID); err != nil {
					t.Fatal(err)
				}
			}
			l := c.Leader(n)
			c.expectStable(l, 2*time.Minute)
			at := l.Write("by " + string(n.ID))
			for _, f := range c.Others(l) {
				f.Host.UntilThrough(at)
				if p := f.E.Status().LeaderContact; time.Since(p) > time.Second {
					t.Errorf("%s heard from its leader %s ago", f.ID, time.Since(p))
				}
			}
		}
	})
}

// tappedStreams let a test observe or delay what is written to dialed connections.
type tappedStreams struct {
	engine.Streams
	write func(c net.Conn, shared bool, b []byte) (int, error)
}

type tappedConn struct {
	net.Conn
	write func(net.Conn, bool, []byte) (int, error)
	share bool
}

func (c tappedConn) Write(b []byte) (int, error) { return c.write(c.Conn, c.share, b) }

func (s tappedStreams) Dial(ctx context.Context, to engine.NodeID, p engine.Plane, g engine.GroupIdentity) (net.Conn, error) {
	c, err := s.Streams.Dial(ctx, to, p, g)
	if err != nil {
		return nil, err
	}
	return tappedConn{c, s.write, isShared(p, g)}, nil
}

func (c *cluster) tap(write func(c net.Conn, shared bool, b []byte) (int, error)) {
	for _, n := range c.Nodes {
		n.changeStreams(func(s engine.Streams) engine.Streams { return tappedStreams{s, write} })
	}
}

func TestLeadershipSurvivesAHungConnection(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		var mu sync.Mutex
		muted, hang := map[net.Conn]bool{}, false
		c.inMemory().tap(func(c net.Conn, shared bool, b []byte) (int, error) {
			mu.Lock()
			silent, known := muted[c]
			if !known {
				muted[c] = false
			} else if shared && hang {
				muted[c], silent = true, true
			}
			mu.Unlock()
			if silent {
				return len(b), nil
			}
			return c.Write(b)
		})
		c.Start()
		l := c.Leader()
		l.Write("a")
		c.expectStable(l, 10*time.Second)
		for range 3 {
			mu.Lock()
			hang = true
			mu.Unlock()
			time.Sleep(defaultHeartbeat / 5)
			mu.Lock()
			hang = false
			mu.Unlock()
			c.expectStable(l, time.Minute)
		}
		mu.Lock()
		hung := 0
		for _, silent := range muted {
			if silent {
				hung++
			}
		}
		mu.Unlock()
		if hung == 0 {
			t.Error("no connection hung")
		}
		if _, err := l.E.ReadIndex(l.ctx(within)); err != nil {
			t.Error(err)
		}
	})
}

// The followers of an idle group get only heartbeats on a shared connection. They must still
// get new entries, and the entries that they missed while they were stopped.
func TestIdleFollowersGetNewEntries(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		var own atomic.Int64
		c.tap(func(c net.Conn, shared bool, b []byte) (int, error) {
			if !shared {
				own.Add(1)
			}
			return c.Write(b)
		})
		c.Start()
		l := c.Leader()
		l.Write("a")
		c.expectStable(l, time.Minute)
		own.Store(0)
		c.expectStable(l, 10*time.Minute)
		if n := own.Load(); n > 100 {
			t.Errorf("an idle group has written %d times to its own connections in 10 minutes", n)
		}
		f := c.Others(l)[0]
		f.Stop()
		c.expectStable(l, 20*time.Second)
		f.Start()
		f.Host.UntilThrough(l.Host.Through()) // the follower learns the commit index without a new entry
		at := l.Write("b")
		for _, n := range c.Nodes {
			n.Host.UntilThrough(at)
		}
	})
}

// lineLog keeps the log lines that are written to it.
type lineLog struct {
	mu sync.Mutex
	b  strings.Builder
}

func (l *lineLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lineLog) take() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.b.Reset()
	return l.b.String()
}

func TestGroupsDoNotLogAnUnreachablePeer(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		var log lineLog
		for _, n := range c.inMemory().Nodes {
			n.Config.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		}
		c.Start()
		l := c.Leader()
		f := c.Others(l)[0]
		log.take()
		f.Stop()
		l.Write("missed")
		c.expectStable(l, time.Minute)
		f.Start()
		f.Host.UntilThrough(l.Host.Through())
		if lines := log.take(); lines != "" {
			t.Errorf("a group logged about an unreachable peer:\n%s", lines)
		}
	})
}

// startGroup starts an additional group on the cluster's nodes.
func (c *cluster) startGroup(number int) (engines []*replica) {
	c.T.Helper()
	for _, n := range c.Nodes {
		conf := n.Config
		conf.Group = engine.GroupIdentity{ID: engine.UUID{8, byte(number)}, Name: fmt.Sprint("g", number)}
		conf.Host = enginerig.NewRecorder(c.T)
		e, err := start(context.Background(), conf, testHooks{})
		if err != nil {
			c.T.Fatal(err)
		}
		engines = append(engines, e)
	}
	return engines
}

func TestGroupsOfANodeShareALink_extended(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		const groups = 20 / race.Fewer
		var engines []*replica
		for i := range groups {
			engines = append(engines, c.startGroup(i)...)
		}
		time.Sleep(time.Minute)
		terms := map[*replica]engine.Term{}
		for _, e := range engines {
			terms[e] = e.Status().Term
		}
		time.Sleep(time.Minute)
		leaders, conns := 0, 0
		for _, e := range engines {
			s := e.Status()
			if s.Role == engine.RoleLeader {
				leaders++
			}
			if s.Leader == "" || s.Term != terms[e] || time.Since(s.LeaderContact) > time.Second {
				t.Errorf("%s: term %d, then %+v", e.healer.Group.Name, terms[e], s)
			}
			conns += len(e.trans.layer.conns)
		}
		if conns > 2*len(engines) { // connections left from elections
			t.Errorf("%d idle replicas have %d connections of their own", len(engines), conns)
		}
		if leaders != groups {
			t.Errorf("%d leaders of %d groups", leaders, groups)
		}
		c.Nodes[0].Cut()
		time.Sleep(time.Minute)
		leaders = 0
		for _, e := range engines {
			if e.Status().Role == engine.RoleLeader {
				leaders++
				if e.id == raft.ServerID(c.Nodes[0].ID) {
					t.Errorf("%s is still led by a node that was cut off", e.healer.Group.Name)
				}
			}
		}
		if leaders != groups {
			t.Errorf("%d leaders of %d groups after a node was cut off", leaders, groups)
		}
		for _, e := range engines {
			if err := e.Close(context.Background()); err != nil {
				t.Error(err)
			}
		}
	})
}

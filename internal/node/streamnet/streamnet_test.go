package streamnet_test

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

func TestConnectionsReachTheirListener(t *testing.T) {
	eachNetwork(t, func(t *testing.T, w *streamWorld) {
		a, b := w.node("a"), w.node("b")
		other := engine.GroupIdentity{ID: engine.UUID{8}}
		raft, bulk := listen(t, b, engine.PlaneRaft, someGroup), listen(t, b, engine.PlaneBulk, someGroup)
		second, peer := listen(t, b, engine.PlaneRaft, other), listen(t, b, engine.PlanePeer, engine.GroupIdentity{})
		for _, c := range []struct {
			l engine.PeerListener
			p engine.Plane
			g engine.GroupIdentity
		}{{raft, engine.PlaneRaft, someGroup}, {bulk, engine.PlaneBulk, someGroup}, {second, engine.PlaneRaft, other}, {peer, engine.PlanePeer, engine.GroupIdentity{}}} {
			mine, theirs := link(t, a, "b", c.l, c.p, c.g)
			if theirs.From() != "a" {
				t.Errorf("%s comes from %q", c.p, theirs.From())
			}
			for conn, want := range map[net.Conn]string{mine: "name-of-b", theirs: "name-of-a"} {
				if got := conn.(interface{ Name() string }).Name(); got != want {
					t.Errorf("the other end is %q, want %q", got, want)
				}
			}
			send(t, mine, theirs, "there")
			send(t, theirs, mine, "and back")
			if err := mine.Close(); err != nil {
				t.Error(err)
			}
			if _, err := theirs.Read(make([]byte, 1)); err != io.EOF {
				t.Errorf("after the other end's close: %v", err)
			}
			_ = theirs.Close()
		}
		if got := b.value(t, "connections") + a.value(t, "connections"); got != 0 {
			t.Errorf("%v connections are counted after all were closed", got)
		}
		if got := a.value(t, "dialed_total/connected"); got != 4 {
			t.Errorf("%v dialed", got)
		}
	})
}

func TestOneListenerForEachPlaneAndGroup(t *testing.T) {
	eachNetwork(t, func(t *testing.T, w *streamWorld) {
		a, b := w.node("a"), w.node("b")
		l := listen(t, b, engine.PlaneRaft, someGroup)
		if _, err := b.Listen(engine.PlaneRaft, someGroup); err == nil {
			t.Error("two listeners for the same plane and group")
		}
		if _, err := b.Listen(9, someGroup); err == nil {
			t.Error("a listener on an unknown plane")
		}
		c, err := a.Dial(context.Background(), "b", engine.PlaneRaft, someGroup)
		if err != nil {
			t.Fatal(err)
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		if n, err := c.Read(make([]byte, 1)); err == nil {
			t.Errorf("a connection that was never accepted stays open: %d", n)
		}
		_ = c.Close()
		if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("accept after close: %v", err)
		}
		again := listen(t, b, engine.PlaneRaft, someGroup)
		mine, theirs := link(t, a, "b", again, engine.PlaneRaft, someGroup)
		send(t, mine, theirs, "the name is free again")
	})
}

func TestBreak(t *testing.T) {
	eachNetwork(t, func(t *testing.T, w *streamWorld) {
		a, b, c := w.node("a"), w.node("b"), w.node("c")
		toB, _ := link(t, a, "b", listen(t, b, engine.PlaneRaft, someGroup), engine.PlaneRaft, someGroup)
		toC, atC := link(t, a, "c", listen(t, c, engine.PlaneRaft, someGroup), engine.PlaneRaft, someGroup)
		a.Break(func(node engine.NodeID, _ net.Addr) bool { return node == "b" })
		if _, err := toB.Read(make([]byte, 1)); err == nil {
			t.Error("the connection is open")
		}
		send(t, toC, atC, "not affected")
	})
}

func TestCloseEndsEverything(t *testing.T) {
	eachNetwork(t, func(t *testing.T, w *streamWorld) {
		a, b := w.node("a"), w.node("b")
		l := listen(t, b, engine.PlaneRaft, someGroup)
		dialed, accepted := link(t, a, "b", l, engine.PlaneRaft, someGroup)
		other, _ := link(t, a, "b", l, engine.PlaneRaft, someGroup)
		accepting := make(chan error)
		go func() { _, err := l.Accept(); accepting <- err }()
		if err := b.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
		if err := <-accepting; !errors.Is(err, net.ErrClosed) {
			t.Errorf("accept: %v", err)
		}
		if _, err := accepted.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
			t.Errorf("an accepted connection: %v", err)
		}
		for _, c := range []net.Conn{dialed, other} {
			if _, err := c.Read(make([]byte, 1)); err != io.EOF {
				t.Errorf("its other end: %v", err)
			}
		}
		if _, err := b.Listen(engine.PlaneRaft, someGroup); !errors.Is(err, net.ErrClosed) {
			t.Errorf("listen: %v", err)
		}
		if _, err := b.Dial(context.Background(), "a", engine.PlaneRaft, someGroup); !errors.Is(err, net.ErrClosed) {
			t.Errorf("dial: %v", err)
		}
		if err := b.Close(); err != nil {
			t.Errorf("second close: %v", err)
		}
	})
}

func TestRefusals(t *testing.T) {
	none, here, elsewhere := engine.UUID{}, engine.UUID{1}, engine.UUID{2}
	cluster := func(u engine.UUID) func(*streamnet.Config) {
		return func(c *streamnet.Config) { c.Cluster = func() engine.UUID { return u } }
	}
	peer, noGroup := engine.PlanePeer, engine.GroupIdentity{}
	raft := engine.PlaneRaft
	for name, c := range map[string]struct {
		caller, called engine.UUID
		plane          engine.Plane
		group          engine.GroupIdentity
		want           engine.RefusalCode // 0: accepted
	}{
		"same cluster":               {here, here, raft, someGroup, 0},
		"other cluster, raft":        {elsewhere, here, raft, someGroup, engine.RefusedCluster},
		"other cluster, peer":        {elsewhere, here, peer, noGroup, engine.RefusedCluster},
		"forming, peer":              {none, none, peer, noGroup, 0},
		"caller is forming, peer":    {none, here, peer, noGroup, 0},
		"called is forming, peer":    {here, none, peer, noGroup, 0},
		"caller is forming, raft":    {none, here, raft, someGroup, engine.RefusedCluster},
		"called is forming, raft":    {here, none, raft, someGroup, engine.RefusedCluster},
		"no such group":              {here, here, raft, engine.GroupIdentity{ID: engine.UUID{99}}, engine.RefusedListener},
		"group not on this plane":    {here, here, engine.PlaneVSR, someGroup, engine.RefusedListener},
		"a plane of the future":      {here, here, 77, someGroup, engine.RefusedListener},
		"older incarnation":          {here, here, raft, engine.GroupIdentity{ID: someGroup.ID, Incarnation: 1}, engine.RefusedIncarnation},
		"newer incarnation":          {here, here, raft, engine.GroupIdentity{ID: someGroup.ID, Incarnation: 3}, engine.RefusedIncarnation},
		"the name is not looked at":  {here, here, raft, engine.GroupIdentity{ID: someGroup.ID, Incarnation: 2, Name: "x"}, 0},
		"no cluster on either, raft": {none, none, raft, someGroup, 0},
	} {
		t.Run(name, func(t *testing.T) {
			eachNetwork(t, func(t *testing.T, w *streamWorld) {
				a, b := w.node("a", cluster(c.caller)), w.node("b", cluster(c.called))
				listen(t, b, raft, someGroup)
				listen(t, b, peer, noGroup)
				conn, err := a.Dial(context.Background(), "b", c.plane, c.group)
				if c.want == 0 {
					if err != nil {
						t.Fatal(err)
					}
					_ = conn.Close()
					return
				}
				wantRefused(t, err, "b", c.want)
				if got := b.value(t, "refused_total/"+c.want.String()); got != 1 {
					t.Errorf("counted %v times", got)
				}
				log := b.log.String()
				if passes := c.want == engine.RefusedListener || c.caller == none || c.called == none; passes {
					if log != "" {
						t.Errorf("a warning about a refusal that is normal while nodes start: %q", log)
					}
				} else if !strings.Contains(log, c.want.String()) || !strings.Contains(log, "name-of-a") {
					t.Errorf("the log of the refusing node: %q", log)
				}
				if got := a.value(t, "dialed_total/failed"); got != 1 {
					t.Errorf("the caller counts %v failures", got)
				}
			})
		})
	}
}

func wantRefused(t *testing.T, err error, to engine.NodeID, code engine.RefusalCode) {
	t.Helper()
	var r *engine.RefusedError
	if !errors.As(err, &r) || r.Code != code || r.To != to || !strings.HasPrefix(r.Reason, code.String()+": ") {
		t.Fatalf("got %v (%T), want a refusal for %q", err, err, code)
	}
}

func TestDialReachesAnotherNode(t *testing.T) {
	eachNetwork(t, func(t *testing.T, w *streamWorld) {
		a, b := w.node("a"), w.node("b")
		listen(t, b, engine.PlaneRaft, someGroup)
		w.set("gone", b.Addr().String())
		_, err := a.Dial(context.Background(), "gone", engine.PlaneRaft, someGroup)
		wantRefused(t, err, "gone", engine.RefusedNode)
		if !strings.Contains(err.Error(), "name-of-b") {
			t.Errorf("%v does not name the node at the address", err)
		}
		if got := b.value(t, "refused_total/other node"); got != 1 {
			t.Errorf("the node at the address has counted %v refusals", got)
		}
		if _, err = a.Dial(context.Background(), "unheard-of", engine.PlaneRaft, someGroup); err == nil {
			t.Error("dialed a node without an address")
		}
		if _, err = a.Dial(context.Background(), "a", engine.PlaneRaft, someGroup); err == nil {
			t.Error("dialed itself")
		}
	})
}

func TestCopiedDataDirectoryIsRefused(t *testing.T) {
	eachNetwork(t, func(t *testing.T, w *streamWorld) {
		b := w.node("b")
		at := b.Addr().String()
		listen(t, b, engine.PlaneRaft, someGroup)
		double := newWorld(t, w.net)
		copied := double.node("copy", func(c *streamnet.Config) { c.Self = "b" })
		double.set("a", at)
		_, err := copied.Dial(context.Background(), "a", engine.PlaneRaft, someGroup)
		wantRefused(t, err, "a", engine.RefusedSameID)
		if !strings.Contains(err.Error(), "data directory") {
			t.Errorf("%v does not say why", err)
		}
	})
}

func TestNodeOnAReusedAddressIsNoCopy(t *testing.T) {
	eachNetwork(t, func(t *testing.T, w *streamWorld) {
		b := w.node("b")
		listen(t, b, engine.PlaneRaft, someGroup)
		w.set("a", b.Addr().String())
		_, err := b.Dial(t.Context(), "a", engine.PlaneRaft, someGroup)
		wantRefused(t, err, "a", engine.RefusedNode)
	})
}

func TestConnectionsAreCapped(t *testing.T) {
	eachNetwork(t, func(t *testing.T, w *streamWorld) {
		a := w.node("a")
		b := w.node("b", func(c *streamnet.Config) { c.MaxConns = 2 })
		l := listen(t, b, engine.PlaneRaft, someGroup)
		first, taken := link(t, a, "b", l, engine.PlaneRaft, someGroup)
		link(t, a, "b", l, engine.PlaneRaft, someGroup)
		_, err := a.Dial(context.Background(), "b", engine.PlaneRaft, someGroup)
		wantRefused(t, err, "b", engine.RefusedBusy)
		_ = first.Close()
		_ = taken.Close()
		mine, theirs := link(t, a, "b", l, engine.PlaneRaft, someGroup)
		send(t, mine, theirs, "room again")
	})
}

func TestAcceptQueueIsBounded(t *testing.T) {
	eachNetwork(t, func(t *testing.T, w *streamWorld) {
		a, b := w.node("a"), w.node("b")
		l := listen(t, b, engine.PlaneRaft, someGroup)
		held := 0
		for ; ; held++ {
			_, err := a.Dial(context.Background(), "b", engine.PlaneRaft, someGroup)
			if err == nil {
				if held > 10_000 {
					t.Fatal("there is no bound")
				}
				continue
			}
			wantRefused(t, err, "b", engine.RefusedBusy)
			break
		}
		if held < 8 {
			t.Errorf("only %d connections wait", held)
		}
		for range held {
			if _, err := l.Accept(); err != nil {
				t.Fatal(err)
			}
		}
		mine, theirs := link(t, a, "b", l, engine.PlaneRaft, someGroup)
		send(t, mine, theirs, "taken again")
	})
}

func TestDialEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, memnet.New(1))
		a := w.node("a", func(c *streamnet.Config) { c.HandshakeTimeout = time.Hour })
		silent, err := w.net.Listen("s:1")
		if err != nil {
			t.Fatal(err)
		}
		defer silent.Close()
		w.set("s", "s:1")
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		defer cancel()
		start := time.Now()
		if _, err := a.Dial(ctx, "s", engine.PlaneRaft, someGroup); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
		if d := time.Since(start); d != 3*time.Second {
			t.Errorf("after %v", d)
		}
		ended := make(chan error)
		go func() {
			_, err := a.Dial(context.Background(), "s", engine.PlaneRaft, someGroup)
			ended <- err
		}()
		synctest.Wait()
		_ = a.Close()
		if err := <-ended; !errors.Is(err, net.ErrClosed) {
			t.Errorf("after Close: %v", err)
		}
	})
}

func TestHandshakeLeavesNoDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, memnet.New(1))
		a, b := w.node("a"), w.node("b")
		l := listen(t, b, engine.PlaneRaft, someGroup)
		mine, theirs := link(t, a, "b", l, engine.PlaneRaft, someGroup)
		time.Sleep(time.Hour)
		send(t, mine, theirs, "an hour")
		send(t, theirs, mine, "later")
	})
}

func TestDialTimeoutWithASilentServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, memnet.New(1))
		a := w.node("a")
		silent, err := w.net.Listen("s:1")
		if err != nil {
			t.Fatal(err)
		}
		defer silent.Close()
		w.set("s", "s:1")
		start := time.Now()
		if _, err := a.Dial(context.Background(), "s", engine.PlaneRaft, someGroup); err == nil || !strings.Contains(err.Error(), "timeout") {
			t.Errorf("got %v", err)
		}
		if d := time.Since(start); d != 10*time.Second {
			t.Errorf("after %v", d)
		}
	})
}

func TestBadSettings(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	resolve := func(engine.NodeID) (string, bool) { return "", false }
	for name, c := range map[string]streamnet.Config{
		"no id":       {Listener: l, Resolve: resolve},
		"long id":     {Self: engine.NodeID(strings.Repeat("x", 100)), Listener: l, Resolve: resolve},
		"bad name":    {Self: "a", Name: "a\nb", Listener: l, Resolve: resolve},
		"no listener": {Self: "a", Resolve: resolve},
		"no resolver": {Self: "a", Listener: l},
		"half a TLS":  {Self: "a", Listener: l, Resolve: resolve, TLS: &streamnet.TLS{}},
	} {
		if s, err := streamnet.New(c); err == nil {
			_ = s.Close()
			t.Errorf("%s: accepted", name)
		}
	}
}

func TestMetricsOfTwoNets(t *testing.T) {
	w := newWorld(t, nil)
	a := w.node("a")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c := streamnet.Config{Self: "b", Listener: l, Resolve: w.resolve, Metrics: a.metrics}
	if _, err := streamnet.New(c); err == nil {
		t.Fatal("two nets registered the same metrics")
	}
	_ = a.Close()
	b, err := streamnet.New(c)
	if err != nil {
		t.Fatalf("after the first net was closed: %v", err)
	}
	_ = b.Close()
}

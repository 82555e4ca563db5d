package streamnet_test

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"
)

// streamWorld holds the addresses at which a test's nodes find each other.
type streamWorld struct {
	t    *testing.T
	net  *memnet.Network // nil: TCP on the loopback
	mu   sync.Mutex
	addr map[engine.NodeID]string
}

func newWorld(t *testing.T, network *memnet.Network) *streamWorld {
	t.Helper()
	return &streamWorld{t: t, net: network, addr: map[engine.NodeID]string{}}
}

// eachNetwork runs a test twice: over TCP, and over an in-memory network in a synctest
// bubble.
func eachNetwork(t *testing.T, test func(t *testing.T, w *streamWorld)) {
	t.Run("tcp", func(t *testing.T) {
		before := goleak.IgnoreCurrent()
		t.Cleanup(func() { goleak.VerifyNone(t, before) }) // after the nodes have closed
		test(t, newWorld(t, nil))
	})
	t.Run("memory", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, newWorld(t, memnet.New(1))) })
	})
}

func (w *streamWorld) set(id engine.NodeID, addr string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.addr[id] = addr
}

func (w *streamWorld) resolve(id engine.NodeID) (string, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a, ok := w.addr[id]
	return a, ok
}

// testNode is a Net with its log and metrics.
type testNode struct {
	*streamnet.Net
	log     *lockedBuffer
	metrics *prometheus.Registry
}

// lockedBuffer is a log for concurrent use.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// node starts a node and closes it at the end of the test. The given functions change its
// settings.
func (w *streamWorld) node(id engine.NodeID, edits ...func(*streamnet.Config)) *testNode {
	w.t.Helper()
	var l net.Listener
	var err error
	var dial func(context.Context, string) (net.Conn, error)
	if w.net == nil {
		l, err = net.Listen("tcp", "127.0.0.1:0")
	} else {
		l, err = w.net.Listen(string(id))
		dial = w.net.Dialer(string(id))
	}
	if err != nil {
		w.t.Fatal(err)
	}
	n := &testNode{log: &lockedBuffer{}, metrics: prometheus.NewRegistry()}
	c := streamnet.Config{
		Self: id, Name: "name-of-" + string(id), Listener: l, Dial: dial, Resolve: w.resolve,
		Cluster: func() engine.UUID { return engine.UUID{1} },
		Logger:  slog.New(slog.NewTextHandler(n.log, nil)), Metrics: n.metrics,
	}
	for _, edit := range edits {
		edit(&c)
	}
	if n.Net, err = streamnet.New(c); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = n.Close() })
	w.set(id, n.Addr().String())
	return n
}

// value returns a metric's value, or -1 if the metric is absent. For a metric with a label, the
// argument is "name/label value", such as "dialed_total/failed".
func (n *testNode) value(t *testing.T, name string) float64 {
	t.Helper()
	families, err := n.metrics.Gather()
	if err != nil {
		t.Fatal(err)
	}
	name, label, labelled := strings.Cut(name, "/")
	for _, f := range families {
		if f.GetName() != "diarchy_peer_"+name {
			continue
		}
		for _, m := range f.GetMetric() {
			if labelled && (len(m.GetLabel()) != 1 || m.GetLabel()[0].GetValue() != label) {
				continue
			}
			return m.GetCounter().GetValue() + m.GetGauge().GetValue()
		}
	}
	return -1
}

func listen(t *testing.T, n *testNode, p engine.Plane, g engine.GroupIdentity) engine.PeerListener {
	t.Helper()
	l, err := n.Listen(p, g)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// link connects two nodes. It returns the end that dialed the connection and the end that accepted
// it.
func link(t *testing.T, from *testNode, to engine.NodeID, l engine.PeerListener, p engine.Plane, g engine.GroupIdentity) (net.Conn, engine.PeerConn) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	c, err := from.Dial(ctx, to, p, g)
	if err != nil {
		t.Fatal(err)
	}
	s, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	return c, s
}

func send(t *testing.T, from, to net.Conn, s string) {
	t.Helper()
	if _, err := from.Write([]byte(s)); err != nil {
		t.Fatal(err)
	}
	receive(t, to, s)
}

func receive(t *testing.T, c net.Conn, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if _, err := io.ReadFull(c, got); err != nil || string(got) != want {
		t.Fatalf("heard %q, %v; want %q", got, err, want)
	}
}

var someGroup = engine.GroupIdentity{ID: engine.UUID{7}, Incarnation: 2, Name: "orders"}

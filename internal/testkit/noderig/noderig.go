// Package noderig runs a cluster of real nodes in a testing/synctest bubble, with their client
// ports if a test needs them. It is internal/lab/inprocess over internal/testkit/memnet.
//
// Time in a bubble passes only while every goroutine waits. So a busy computer causes no
// timeout and no election, and a minute takes a fraction of a second. Go still schedules the
// goroutines as it likes: a test must wait for the condition that it needs.
package noderig

import (
	"context"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/internal/invariants"
	"github.com/diarchy/diarchy/internal/lab/inprocess"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread" // for the bubbles
	"github.com/diarchy/diarchy/server"
)

// In a test program with this package, every replica checks its invariants after each batch.
func init() { invariants.EnableForTests() }

const (
	// delay is how long each message takes. Without it, a caller that sends one request after the
	// other would keep the bubble's clock from ever advancing.
	delay = time.Millisecond
	// patience limits the forming of a cluster and the closing of a node.
	patience = 15 * time.Second
)

// Cluster is closed when its test ends.
type Cluster struct {
	*inprocess.Cluster
	// Dir has the nodes' directories.
	Dir string
	// HTTP reaches the nodes' client ports.
	HTTP *http.Client

	t        *testing.T
	net      *memnet.Network // nil on loopback
	patience time.Duration
}

// New returns a cluster without nodes. Call it inside the bubble.
func New(t *testing.T) *Cluster {
	c := &Cluster{t: t, net: memnet.New(1), patience: patience}
	c.net.SetQualityAll(memnet.Quality{Delay: delay})
	return c.open(c.net)
}

// NewOnLoopback is New for a test in real time, with TCP. The methods that change the network do not work there.
func NewOnLoopback(t *testing.T) *Cluster {
	return (&Cluster{t: t, patience: eventually.Patience}).open(nil)
}

func (c *Cluster) open(network inprocess.Network) *Cluster {
	c.Dir = c.t.TempDir()
	c.Cluster = inprocess.New(inprocess.Config{Dir: c.Dir, Network: network})
	c.HTTP = &http.Client{Transport: &http.Transport{DialContext: c.Dial}}
	c.t.Cleanup(func() {
		c.HTTP.CloseIdleConnections()
		c.close("the nodes", c.Close)
	})
	return c
}

// Dial connects a client to a node, for client.Config.Dial.
func (c *Cluster) Dial(ctx context.Context, _, addr string) (net.Conn, error) {
	if c.net == nil {
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}
	return c.net.Dialer("client")(ctx, addr)
}

// SetRoundTrip puts two hosts at a distance. A host is a node's name, or "client".
func (c *Cluster) SetRoundTrip(a, b string, d time.Duration) {
	c.net.SetQuality(a, b, memnet.Quality{Delay: d / 2})
	c.net.SetQuality(b, a, memnet.Quality{Delay: d / 2})
}

// LetClientsWrite gives the clients' link to a node more room than HTTP/2's flow control lets them use. Go's
// client holds a mutex while a write waits, and the bubble's clock stops if another stream waits for that.
func (c *Cluster) LetClientsWrite(node string) {
	c.net.SetQuality("client", node, memnet.Quality{Delay: delay, Window: 64 << 20})
}

// Cut blocks everything between some hosts and some others, until the result is called.
func (c *Cluster) Cut(some, others []string) (heal func()) {
	return c.net.Inject(memnet.Fault{From: some, To: others, Cut: true})
}

// Inject begins any fault of the network. The result ends it.
func (c *Cluster) Inject(f memnet.Fault) (undo func()) { return c.net.Inject(f) }

// Forget drops all further packets of the connections that two nodes have now.
func (c *Cluster) Forget(a, b string) { c.net.Forget(a, b, "") }

// Serve starts a node with a client port at Info.ClientAddr. It sets port.Service.
func (c *Cluster) Serve(conf framework.NodeConfig, port server.Config) *inprocess.Member {
	c.t.Helper()
	l, err := c.Listen(conf.Name)
	c.must(err)
	conf.ClientAddr = l.Addr().String()
	m, err := c.Start(c.t.Context(), conf, streamnet.NewFaults())
	c.must(err)
	port.Service = m.Node
	s, err := server.New(port)
	c.must(err)
	go func() { _ = s.Serve(l) }()
	c.t.Cleanup(func() { c.close("the client port of "+conf.Name, s.Close) })
	return m
}

// Form makes the running nodes a cluster, and waits until the catalogue has them all.
func (c *Cluster) Form() {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), c.patience)
	defer cancel()
	c.must(c.Cluster.Form(ctx))
	for _, m := range c.Running() {
		c.must(m.Node.AwaitRegistered(ctx))
	}
}

// Stop closes a node.
func (c *Cluster) Stop(m *inprocess.Member) {
	c.t.Helper()
	c.close(m.Info.Name, m.Close)
}

func (c *Cluster) close(what string, close func(context.Context) error) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), c.patience)
	defer cancel()
	if err := close(ctx); err != nil {
		c.t.Errorf("close %s: %v", what, err)
	}
}

func (c *Cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

package client_test

import (
	"bytes"
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/server"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// cluster is n real servers in front of a servertest.Cluster.
type cluster struct {
	*servertest.Cluster
	network
	t     *testing.T
	ports []*nodePort
}

// network connects the clients, relays and servers of a test.
type network struct {
	listen func(addr string) (net.Listener, error)
	dial   func(ctx context.Context, network, addr string) (net.Conn, error)
	// deadAfter is the clients' setting.
	deadAfter time.Duration
}

// nodePort is one node's server, behind a relay that can freeze its traffic.
type nodePort struct {
	network
	t      *testing.T
	cfg    server.Config
	server *server.Server
	served chan error
	addr   string // the server's address
	relay  *relay
}

// start uses real sockets and the real clock. Its clients take no node for silent, because on a busy
// computer any node may be.
func start(t *testing.T, n int, edit func(*server.Config)) *cluster {
	t.Helper()
	listen := func(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }
	return startOn(t, network{listen, new(net.Dialer).DialContext, eventually.Patience}, n, edit)
}

// inBubble is for the tests of what a client does as time passes.
func inBubble(t *testing.T, n int, test func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		m := memnet.New(1)
		m.SetQualityAll(memnet.Quality{Delay: time.Millisecond})
		dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return m.Dialer("127.0.0.2")(ctx, addr) }
		test(t, startOn(t, network{m.Listen, dial, 500 * time.Millisecond}, n, nil))
	})
}

func startOn(t *testing.T, on network, n int, edit func(*server.Config)) *cluster {
	t.Helper()
	c := &cluster{Cluster: servertest.New(t, n), network: on, t: t}
	taken := map[int]bool{}
	for i := range n {
		cfg := server.Config{Service: c.Node(i), Version: "test"}
		if edit != nil {
			edit(&cfg)
		}
		p := &nodePort{network: on, t: t, cfg: cfg}
		port, err := dev.Port(0, taken) // a fixed port, because a restarted server must get the same port again
		if err != nil {
			t.Fatal(err)
		}
		p.start(dev.Loopback(port))
		p.relay = newRelay(t, on, p.addr)
		c.Node(i).SetClientAddr(p.relay.addr())
		c.ports = append(c.ports, p)
	}
	t.Cleanup(func() {
		for _, p := range c.ports {
			p.relay.close()
			p.stop()
		}
	})
	return c
}

func (p *nodePort) start(addr string) {
	p.t.Helper()
	s, err := server.New(p.cfg)
	if err != nil {
		p.t.Fatal(err)
	}
	l, err := p.listen(addr)
	if err != nil {
		p.t.Fatal(err)
	}
	p.server, p.addr, p.served = s, l.Addr().String(), make(chan error, 1)
	served := p.served
	go func() { served <- s.Serve(l) }()
}

// stop ends the server. Requests in flight have only 10 ms to finish.
func (p *nodePort) stop() {
	if p.server == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Millisecond)
	defer cancel()
	_ = p.server.Close(ctx)
	if err := <-p.served; err != nil {
		p.t.Errorf("Serve: %v", err)
	}
	p.server = nil
}

func (p *nodePort) restart() { p.start(p.addr) }

// addrs returns the addresses of the relays, for clients.
func (c *cluster) addrs() []string {
	var out []string
	for _, p := range c.ports {
		out = append(out, p.relay.addr())
	}
	return out
}

// client makes a client that knows all nodes. The function "edit" can change its configuration.
func (c *cluster) client(edit func(*client.Config)) *client.Client {
	c.t.Helper()
	cfg := client.Config{Addresses: c.addrs(), DeadAfter: c.deadAfter, Dial: c.dial}
	if edit != nil {
		edit(&cfg)
	}
	cl, err := client.New(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		if err := cl.Close(); err != nil {
			c.t.Error(err)
		}
	})
	return cl
}

func (c *cluster) group(edit func(*client.Config)) *client.Group {
	c.t.Helper()
	return c.client(edit).Group(servertest.GroupName)
}

// relay forwards bytes between clients and a server. While frozen it accepts bytes and holds
// them back. The method "cut" closes all its connections.
type relay struct {
	network
	l  net.Listener
	to string
	wg sync.WaitGroup

	mu     sync.Mutex
	conns  map[net.Conn]bool
	thaw   chan struct{} // closed when the freeze ends; nil if not frozen
	back   bool          // frozen only from the server to the client
	closed bool
	dials  int // accepted connections of any kind
	paths  int // accepted connections on which the client asked for client.DirectPath
}

func newRelay(t *testing.T, on network, to string) *relay {
	t.Helper()
	l, err := on.listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := &relay{network: on, l: l, to: to, conns: map[net.Conn]bool{}}
	r.wg.Go(r.accept)
	return r
}

func (r *relay) addr() string { return r.l.Addr().String() }

func (r *relay) accept() {
	for {
		in, err := r.l.Accept()
		if err != nil {
			return
		}
		r.mu.Lock()
		r.dials++
		r.mu.Unlock()
		out, err := r.dial(context.Background(), "tcp", r.to)
		if err != nil || !r.keep(in, out) {
			in.Close()
			continue
		}
		r.wg.Go(func() { r.pass(in, out, false) })
		r.wg.Go(func() { r.pass(out, in, true) })
	}
}

func (r *relay) keep(conns ...net.Conn) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range conns {
		if r.closed {
			c.Close()
			continue
		}
		r.conns[c] = true
	}
	return !r.closed
}

func (r *relay) pass(from, to net.Conn, back bool) {
	defer func() {
		from.Close()
		to.Close()
		r.mu.Lock()
		delete(r.conns, from)
		delete(r.conns, to)
		r.mu.Unlock()
	}()
	buf := make([]byte, 64<<10)
	for first := !back; ; first = false {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		r.mu.Lock()
		if first && bytes.HasPrefix(buf[:n], []byte("GET "+client.DirectPath)) {
			r.paths++
		}
		thaw := r.thaw
		if r.back && !back {
			thaw = nil
		}
		r.mu.Unlock()
		if thaw != nil {
			<-thaw
		}
		if _, err := to.Write(buf[:n]); err != nil {
			return
		}
	}
}

// freeze holds all traffic back, or only the server's answers, until melt is called.
func (r *relay) freeze(onlyAnswers bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.thaw, r.back = make(chan struct{}), onlyAnswers
}

func (r *relay) melt() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.thaw != nil {
		close(r.thaw)
		r.thaw = nil
	}
}

func (r *relay) cut() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for c := range r.conns {
		c.Close()
	}
}

func (r *relay) dialled() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.dials
}

// streams counts the connections made for the data path. The client also opens other
// connections at any time, to discover nodes.
func (r *relay) streams() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.paths
}

func (r *relay) close() {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.l.Close()
	r.melt()
	r.cut()
	r.wg.Wait()
}

func within(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), d)
	t.Cleanup(cancel)
	return ctx
}

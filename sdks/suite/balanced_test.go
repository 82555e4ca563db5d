//go:build unix

package suite

import (
	"context"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/testkit/desk"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/server"
)

// blackHole returns an address on the host at which nothing ever answers.
func blackHole(t *testing.T, host string) string {
	l, err := net.Listen("tcp", host+":0")
	check(t, err)
	t.Cleanup(func() { l.Close() })
	return l.Addr().String()
}

// A gateway is the only node of a model that clients reach. It does not lead.
type gateway struct {
	service.Service
	model *servertest.Cluster
	port  string

	queryTime time.Duration
	queries   atomic.Int32 // that it has forwarded
	redirects atomic.Int32 // of commands
}

func startGateway(t *testing.T, nodes int, queryTime time.Duration) *gateway {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	g := &gateway{model: servertest.New(t, nodes), port: l.Addr().String(), queryTime: queryTime}
	g.Service = g.model.Node(1)
	for i := range nodes {
		g.model.Node(i).SetClientAddr(blackHole(t, "127.0.0.1"))
	}
	srv, err := server.New(server.Config{Service: g})
	check(t, err)
	go func() { _ = srv.Serve(l) }()
	t.Cleanup(func() { _ = srv.Close(t.Context()) })
	return g
}

func (g *gateway) Query(ctx context.Context, group string, q service.ReadQuery) (service.Answer, error) {
	if !q.NoForward {
		g.queries.Add(1)
		notify.Sleep(ctx, g.queryTime)
	}
	return g.Service.Query(ctx, group, q)
}

func (g *gateway) QueryAsync(ctx context.Context, group string, queries []service.ReadQuery, done func(int, service.Answer, error)) {
	servertest.QueryEach(ctx, g, group, queries, done)
}

func (g *gateway) Propose(ctx context.Context, group string, c service.Command) (service.Receipt, error) {
	if c.NoForward {
		g.redirects.Add(1)
	}
	return g.Service.Propose(ctx, group, c)
}

func (g *gateway) ProposeAsync(ctx context.Context, group string, cs []service.Command, done func(int, service.Receipt, error)) {
	if cs[0].NoForward {
		g.redirects.Add(1)
	}
	g.Service.ProposeAsync(ctx, group, cs, done)
}

// The timeout does not suffice to wait for each hidden node.
func hiddenNodes(t *testing.T, c *cluster) {
	const nodes = 60
	silent, closing := startGateway(t, nodes, 0), startGateway(t, nodes, 0)
	for i := range nodes {
		closing.model.Node(i).SetClientAddr(startRelay(t, "").addr)
	}
	for _, g := range []*gateway{silent, closing} {
		d := startDriver(t, c.command, settings{Addresses: []string{g.port}})
		d.do(atSite("put", 15))
		g.model.LoseAnswers(2)
		d.do(atSite("put", 15))
	}
}

func slowForwardedQuery(t *testing.T, c *cluster) {
	g := startGateway(t, 2, 5*time.Second)
	d := startDriver(t, c.command, settings{Addresses: []string{g.port}})
	for range 10 { // so that Python has a stream
		d.do(atSite("put", 0))
	}
	d.do(atSite("get", 0))
	if runs := g.queries.Load(); runs > 2 { // a busy computer may cost a connection
		t.Errorf("the query ran %d times", runs)
	}
}

// The balancer passes new connections to a healthy node, and leaves the open ones.
func cutOffBehindBalancer(t *testing.T, c *cluster) {
	first, second := startGateway(t, 2, 0), startGateway(t, 2, 0)
	balancer := startRelay(t, first.port)
	d := startDriver(t, c.command, settings{Addresses: []string{balancer.addr}})
	d.do(atSite("get", 0))
	balancer.mu.Lock()
	balancer.target = second.port
	balancer.mu.Unlock()
	first.model.Lead(-1)
	d.do(atSite("get", 0))
}

// A routeless proxy answers its next calls with 404.
type routeless struct {
	http.RoundTripper
	calls *atomic.Int32
}

func (p routeless) RoundTrip(r *http.Request) (*http.Response, error) {
	if p.calls.Add(-1) < 0 {
		return p.RoundTripper.RoundTrip(r)
	}
	return &http.Response{StatusCode: http.StatusNotFound, Body: http.NoBody}, nil
}

func proxyWithoutRoute(t *testing.T, c *cluster) {
	var calls atomic.Int32
	proxy := startProxy(t, startGateway(t, 2, 0).port, func(next http.RoundTripper) http.RoundTripper { return routeless{next, &calls} })
	front := startRelay(t, proxy)
	d := startDriver(t, c.command, settings{Addresses: []string{front.addr}})
	d.do(atSite("get", 0))
	calls.Store(3)
	d.do(atSite("put", 0))
	calls.Store(4)
	front.lead(proxy) // it restarts
	d.do(atSite("put", 0))
}

// A freezer makes a proxy hold back the answers to all open calls, as if their node hung. Later calls pass.
type freezer struct {
	http.RoundTripper
	frozen *atomic.Bool
	waits  *atomic.Int32 // calls of AwaitCalls
}

func (f freezer) RoundTrip(r *http.Request) (*http.Response, error) {
	isLater := f.frozen.Load()
	if r.URL.Path == pb.DiarchyAwaitCallsProcedure {
		f.waits.Add(1)
	}
	res, err := f.RoundTripper.RoundTrip(r)
	if err == nil && !isLater {
		res.Body = freezingBody{res.Body, r.Context(), f.frozen}
	}
	return res, err
}

type freezingBody struct {
	io.ReadCloser
	call   context.Context
	frozen *atomic.Bool
}

func (b freezingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.frozen.Load() {
		<-b.call.Done()
		return 0, b.call.Err()
	}
	return n, err
}

func frozenBehindProxy(t *testing.T, c *cluster) {
	var frozen atomic.Bool
	var waits atomic.Int32
	for n, r := range c.relays {
		r.lead(startProxy(t, n.ClientAddr(), func(next http.RoundTripper) http.RoundTripper { return freezer{next, &frozen, &waits} }))
	}
	d := c.connect(t)
	d.do(request{Op: "watch", Name: "w", Key: "frozen"})
	d.do(request{Op: "events", Name: "e", Group: "desk", Key: "frozen"})
	d.do(request{Op: "next", Name: "w"})
	d.do(request{Op: "next", Name: "e"})
	answer := d.begin(toDesk("wait"))
	eventually.True(t, "the client waits for the answer", func() bool { return waits.Load() > 0 })
	for range 10 { // so that Python has a stream
		d.do(request{Op: "get", Key: "frozen"})
	}

	frozen.Store(true)
	change, event := d.begin(request{Op: "next", Name: "w"}), d.begin(request{Op: "next", Name: "e"})
	d.do(request{Op: "put", Key: "frozen", Value: "new"})
	for _, text := range []string{"emit frozen new", "answer yours"} {
		_, err := c.witness.Group("desk").Propose(eventually.Context(t), desk.Command(text))
		check(t, err)
	}
	pastProgress := func(name string, a reply) string {
		if succeeded(t, a).Kind == "progress" {
			a = d.next(name)
		}
		return a.Value
	}
	equal(t, "the change", pastProgress("w", change()), "new")
	equal(t, "the event", pastProgress("e", event()), `"new"`)
	equal(t, "the later answer", succeeded(t, answer()).Value, `"yours"`)
}

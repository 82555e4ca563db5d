package client_test

import (
	"crypto/tls"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

// gRPCProxy is a proxy in front of a node. It passes gRPC calls only.
func gRPCProxy(t *testing.T, node string, speaks func(*http.Protocols), security *tls.Config) string {
	t.Helper()
	h2 := new(http.Protocols)
	h2.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: h2}
	pass := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: node})
	pass.Transport, pass.FlushInterval = transport, -1
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.URL.Path, "/"+pb.DiarchyName+"/") {
			http.NotFound(w, r)
			return
		}
		pass.ServeHTTP(w, r)
	}))
	s.Config.Protocols = new(http.Protocols)
	speaks(s.Config.Protocols)
	if s.TLS = security; security != nil {
		s.EnableHTTP2 = true
		s.StartTLS()
	} else {
		s.Start()
	}
	t.Cleanup(func() { s.Close(); transport.CloseIdleConnections() })
	return s.Listener.Addr().String()
}

func TestThroughAProxyForGRPC(t *testing.T) {
	a := newAuthority(t)
	onlyHTTP2 := a.settings("proxy", certs.LeafOptions{}).Server()
	onlyHTTP2.NextProtos = []string{"h2"}
	for name, c := range map[string]struct {
		speaks func(*http.Protocols)
		server *tls.Config
		client *tls.Config
	}{
		"404 for everything else": {func(p *http.Protocols) { p.SetHTTP1(true); p.SetUnencryptedHTTP2(true) }, nil, nil},
		"HTTP/2 only":             {func(p *http.Protocols) { p.SetUnencryptedHTTP2(true) }, nil, nil},
		"over TLS":                {func(p *http.Protocols) { p.SetHTTP2(true) }, onlyHTTP2, a.settings("", certs.LeafOptions{}).Client()},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := start(t, 1, nil)
			cluster.Node(0).SetClientAddr("")
			cl := cluster.client(func(cfg *client.Config) {
				cfg.Addresses, cfg.TLS = []string{gRPCProxy(t, cluster.addrs()[0], c.speaks, c.server)}, c.client
			})
			ctx := within(t, 20*time.Second)
			if err := cl.Connect(ctx); err != nil {
				t.Errorf("connect: %v", err)
			}
			if groups, err := cl.Groups(ctx); err != nil || len(groups) == 0 {
				t.Errorf("%v, %v", groups, err)
			}
			g := cl.Group(servertest.GroupName)
			if _, err := g.SaveSnapshot(ctx, io.Discard); err != nil {
				t.Errorf("save a snapshot: %v", err)
			}
			if _, err := g.Propose(ctx, kv.Put("k", nil, 0)); err != nil {
				t.Errorf("propose: %v", err)
			}
		})
	}
}

// The proxy has no node for its first streams, and passes the first call of each other method to a node that hangs.
func TestThroughAProxyWithFailingNodes(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *cluster) {
		c.Node(0).SetClientAddr("")
		transport := &http.Transport{Protocols: new(http.Protocols), DialContext: c.dial}
		transport.Protocols.SetUnencryptedHTTP2(true)
		pass := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: c.addrs()[0]})
		pass.Transport, pass.FlushInterval = transport, -1
		var streams atomic.Int32
		var called sync.Map
		proxy := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, isRetry := called.LoadOrStore(r.URL.Path, true)
			switch {
			case r.ProtoMajor == 1:
				http.NotFound(w, r)
			case r.URL.Path == pb.DiarchyStreamProcedure && streams.Add(1) <= 3:
				w.WriteHeader(http.StatusBadGateway)
			case !isRetry:
				<-r.Context().Done()
			default:
				pass.ServeHTTP(w, r)
			}
		})}
		proxy.Protocols.SetHTTP1(true)
		proxy.Protocols.SetUnencryptedHTTP2(true)
		l, err := c.listen("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		go func() { _ = proxy.Serve(l) }()
		t.Cleanup(func() { proxy.Close() })

		g := c.group(func(cfg *client.Config) { cfg.Addresses = []string{l.Addr().String()} })
		mustWrite(t, g)
		if _, err := g.Propose(within(t, 10*time.Second), kv.Put("k", nil, 0)); err != nil {
			t.Errorf("in a session: %v", err)
		}
		for _, err := range g.Tail(within(t, time.Minute), 1) { // it begins with a wait
			if err != nil {
				t.Errorf("tail: %v", err)
			}
			break
		}
	})
}

// Commands and queries also work through a proxy that passes HTTP/1.1 upgrades (the header
// "Upgrade"). Go's ReverseProxy, Caddy and Traefik do.
func TestThroughAProxyForUpgrades(t *testing.T) {
	c := start(t, 1, nil)
	proxy := httptest.NewServer(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: c.addrs()[0]}))
	t.Cleanup(proxy.Close)
	g := c.group(func(cfg *client.Config) { cfg.Addresses = []string{proxy.Listener.Addr().String()} })
	if _, err := g.ProposeWithoutSession(within(t, 20*time.Second), kv.Put("k", nil, 0)); err != nil { // a session needs gRPC, which this proxy does not pass
		t.Fatal(err)
	}
}

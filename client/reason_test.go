package client_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/server"
)

// authority is a certificate authority for tests.
type authority struct {
	t    *testing.T
	dir  string
	pair certs.Pair
}

func newAuthority(t *testing.T) *authority {
	t.Helper()
	a := &authority{t: t, dir: t.TempDir()}
	a.pair = certs.Pair{Cert: filepath.Join(a.dir, "ca.pem"), Key: filepath.Join(a.dir, "ca-key.pem")}
	if err := certs.CreateCA(a.pair, certs.CAOptions{Now: time.Now().Add(-48 * time.Hour)}); err != nil {
		t.Fatal(err)
	}
	return a
}

// settings returns TLS settings with a new certificate, or without one if name is "".
func (a *authority) settings(name string, o certs.LeafOptions) *certs.Source {
	a.t.Helper()
	f := certs.Files{CA: a.pair.Cert}
	if name != "" {
		f.Cert, f.Key = filepath.Join(a.dir, name+".pem"), filepath.Join(a.dir, name+"-key.pem")
		o.Identity = certs.Identity{Name: name, Role: certs.RoleNode}
		if err := certs.CreateLeaf(a.pair, certs.Pair{Cert: f.Cert, Key: f.Key}, o); err != nil {
			a.t.Fatal(err)
		}
	}
	s, err := certs.Load(f, nil)
	if err != nil {
		a.t.Fatal(err)
	}
	return s
}

// served returns the address of a new node with these TLS settings; nil means no TLS.
func served(t *testing.T, c *tls.Config) string {
	t.Helper()
	return start(t, 1, func(s *server.Config) { s.TLS, s.AdminToken = c, "right" }).ports[0].relay.addr()
}

// When a setting does not match between client and node, every kind of call fails at
// once with the cause, and nothing has happened.
func TestMisconfiguration(t *testing.T) {
	a, b := newAuthority(t), newAuthority(t)
	ours := a.settings("", certs.LeafOptions{}).Client()
	withTLS, plain := served(t, a.settings("n1", certs.LeafOptions{}).Server()), served(t, nil)
	other := httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	expired := &tls.Config{Certificates: []tls.Certificate{expiredPair(t, a)}}
	for name, c := range map[string]struct {
		addr  string
		tls   *tls.Config
		token string
		want  error
		says  string
	}{
		"client without TLS":                        {withTLS, nil, "right", client.ErrSpeaksTLS, "speaks TLS"},
		"node without TLS":                          {plain, ours, "right", client.ErrSpeaksPlain, "does not speak TLS"},
		"node's certificate from another authority": {withTLS, b.settings("", certs.LeafOptions{}).Client(), "right", client.ErrUnknownAuthority, "authority"},
		"client's certificate from another authority": {
			withTLS, shows(ours, b.settings("n2", certs.LeafOptions{})), "right", client.ErrRejected, "rejects"},
		"expired":          {served(t, expired), ours, "right", client.ErrUntrusted, "expired on"},
		"for another host": {served(t, a.settings("n3", certs.LeafOptions{IPs: []net.IP{{192, 0, 2, 1}}}).Server()), ours, "right", client.ErrUntrusted, "192.0.2.1"},
		"another program":  {other.Listener.Addr().String(), nil, "", client.ErrNotANode, "404"},
		"a wrong token":    {plain, nil, "wrong", &client.Error{Code: "unauthenticated"}, "token"},
	} {
		t.Run(name, func(t *testing.T) {
			cl, err := client.New(client.Config{Addresses: []string{c.addr}, TLS: c.tls, Token: c.token})
			if err != nil {
				t.Fatal(err)
			}
			defer cl.Close()
			ctx := within(t, 20*time.Second)
			for call, f := range map[string]func(context.Context) error{
				"connect": cl.Connect,
				"propose": func(ctx context.Context) error { _, err := cl.Group("g").Propose(ctx, nil); return err },
				"query": func(ctx context.Context) error {
					_, err := cl.Group("g").Query(ctx, nil, client.ReadOptions{})
					return err
				},
				"create": func(ctx context.Context) error { _, err := cl.CreateGroup(ctx, nil); return err },
				"leave":  cl.Leave,
			} {
				err := f(ctx)
				if !errors.Is(err, c.want) || client.HappenedOf(err) != client.No || !strings.Contains(err.Error(), c.says) {
					t.Errorf("%s: %v (happened %v)", call, err, client.HappenedOf(err))
				}
			}
		})
	}
}

func shows(c *tls.Config, s *certs.Source) *tls.Config {
	c = c.Clone()
	c.GetClientCertificate = s.Client().GetClientCertificate
	return c
}

func expiredPair(t *testing.T, a *authority) tls.Certificate {
	t.Helper()
	out := certs.Pair{Cert: filepath.Join(a.dir, "old.pem"), Key: filepath.Join(a.dir, "old-key.pem")}
	o := certs.LeafOptions{Identity: certs.Identity{Name: "old", Role: certs.RoleNode}, Now: time.Now().Add(-24 * time.Hour), Valid: time.Hour}
	if err := certs.CreateLeaf(a.pair, out, o); err != nil {
		t.Fatal(err)
	}
	pair, err := tls.LoadX509KeyPair(out.Cert, out.Key)
	if err != nil {
		t.Fatal(err)
	}
	return pair
}

// One misconfigured address must not fail a call while other nodes work.
func TestOneMisconfiguredAddress(t *testing.T) {
	c := start(t, 2, nil)
	other := httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	for range 4 {
		g := c.group(func(cfg *client.Config) { cfg.Addresses = append(cfg.Addresses, other.Listener.Addr().String()) })
		if _, err := g.Propose(within(t, 20*time.Second), nil); errors.Is(err, client.ErrNotANode) {
			t.Error(err)
		}
	}
}

// If a port closes every connection, Connect returns an error that says so. Other calls
// would keep retrying.
func TestConnectToAPortThatCloses(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			c.Close()
		}
	}()
	cl, err := client.New(client.Config{Addresses: []string{l.Addr().String()}})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	if err := cl.Connect(within(t, 20*time.Second)); !errors.Is(err, client.ErrNotANode) {
		t.Error(err)
	}
}

package client_test

import (
	"context"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// The client reaches only one follower of nine nodes. In the bubble, no call has time to wait for another address.
func TestHiddenNodesDelayNoCall(t *testing.T) {
	for name, hidden := range map[string]func(context.Context) (net.Conn, error){
		"dropped": func(ctx context.Context) (net.Conn, error) { <-ctx.Done(); return nil, ctx.Err() },
		"refused": func(context.Context) (net.Conn, error) { return nil, syscall.ECONNREFUSED },
		"with other TLS settings": func(context.Context) (net.Conn, error) {
			ours, theirs := net.Pipe()
			go func() { _, _ = io.Copy(io.Discard, theirs) }()
			go func() { _, _ = theirs.Write([]byte("\x15\x03\x01\x00\x02\x02\x46\x00\x00")) }()
			return ours, nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 9, func(t *testing.T, c *cluster) {
				c.Lead(4)
				var open atomic.Bool
				g := c.group(func(cfg *client.Config) {
					onlyFirst(cfg)
					cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
						if addr != c.addrs()[0] && !open.Load() {
							return hidden(ctx)
						}
						return c.dial(ctx, network, addr)
					}
				})
				for range 20 {
					ctx := within(t, 200*time.Millisecond)
					if _, err := g.ProposeWithoutSession(ctx, kv.Put("k", nil, 0)); err != nil {
						t.Fatal(err)
					}
					if _, err := g.Status(ctx); err != nil {
						t.Fatal(err)
					}
					time.Sleep(time.Second)
				}

				c.LoseAnswers(3) // retries wait for one hidden address, not for each
				if _, err := g.Propose(within(t, 490*time.Millisecond), kv.Put("k", nil, 0)); err != nil {
					t.Fatal(err)
				}

				open.Store(true)
				c.ports[0].stop()
				if _, err := g.Propose(eventually.Context(t), kv.Put("k", nil, 0)); err != nil {
					t.Fatalf("when only the formerly hidden nodes are left: %v", err)
				}
			})
		})
	}
}

func TestLeaderIsUsedOnceItsAddressHasWorked(t *testing.T) {
	inBubble(t, 2, func(t *testing.T, c *cluster) {
		c.Lead(1)
		g := c.group(onlyFirst)
		mustWrite(t, g)
		time.Sleep(100 * time.Millisecond) // in the bubble
		c.ports[0].relay.freeze(false)
		mustWrite(t, g) // through the follower, its outcome would be unknown
	})
}

// The client knows a follower, which names a leader beyond loopback.
func TestTokenStaysOnThisComputerWithoutTLS(t *testing.T) {
	const leader = "192.0.2.2:7960"
	for given, follows := range map[string]bool{"localhost:1": false, "http://127.0.0.1:1": false, "http://192.0.2.1:1": true} {
		inBubble(t, 3, func(t *testing.T, c *cluster) {
			c.Lead(1)
			c.Node(1).SetClientAddr(leader)
			var followed atomic.Bool
			g := c.group(func(cfg *client.Config) {
				cfg.Addresses, cfg.Token = []string{given}, "secret"
				cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
					if addr == leader {
						followed.Store(true)
					}
					return c.dial(ctx, network, c.addrs()[0])
				}
			})
			for range 3 {
				if _, err := g.Propose(eventually.Context(t), kv.Put("k", nil, 0)); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
			}
			if followed.Load() != follows {
				t.Errorf("with %s, the client has connected to the leader: %t", given, !follows)
			}
		})
	}
	for _, given := range [][]string{{leader}, {"name:1"}, {"localhost:1", leader}, {"http://localhost:1", leader}} {
		if _, err := client.New(client.Config{Addresses: given, Token: "secret"}); err == nil || !strings.Contains(err.Error(), "without TLS") {
			t.Errorf("%v: %v", given, err)
		}
	}
}

package client_test

import (
	"context"
	"io"
	"net"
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

package client_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// patient makes a client wait practically forever for a connection.
func patient(cfg *client.Config) { cfg.DialTimeout = time.Hour }

// The first of three addresses accepts connections but never answers, like a stopped process.
// The second does not even accept connections, like a host without power. The client must try
// the third address before the attempts at the first two time out.
func TestTriesTheNextAddressInTime(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *cluster) {
		c.Lead(2)
		c.ports[0].relay.freeze(false)
		for range 4 { // several times, because each client starts at a random address
			g := c.group(func(cfg *client.Config) {
				patient(cfg)
				cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
					if addr == c.ports[1].relay.addr() {
						<-ctx.Done()
						return nil, ctx.Err()
					}
					return c.dial(ctx, network, addr)
				}
			})
			if _, err := g.Propose(within(t, 20*time.Second), kv.Put("k", nil, 0)); err != nil {
				t.Fatal(err)
			}
		}
		if n := c.Number(); n != 4 {
			t.Errorf("%d commands were executed, want 4", n)
		}
	})
}

// The leader is silent, but the other nodes still name it as the leader. The client must ask
// them again until there is a new leader, and not dial the silent leader again.
func TestSilentLeaderIsNotDialledAgain(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *cluster) {
		c.ports[0].relay.freeze(false)
		g := c.group(func(cfg *client.Config) {
			patient(cfg)
			cfg.Addresses = c.addrs()[1:2]
		})
		ctx := within(t, 20*time.Second)
		done := make(chan error, 1)
		go func() {
			_, err := g.ProposeWithoutSession(ctx, kv.Put("k", nil, 0))
			done <- err
		}()
		eventually.True(t, "the client has dialled", func() bool { return c.ports[0].relay.dialled() == 1 })
		c.Lead(2)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		for i := range 10 {
			c.Lead(1 + i%2)
			if _, err := g.Propose(ctx, kv.Put("k", nil, 0)); err != nil {
				t.Fatal(err)
			}
		}
		if n := c.ports[0].relay.dialled(); n != 1 {
			t.Errorf("the silent node was dialled %d times, want once", n)
		}
		if n := c.Number(); n != 11 {
			t.Errorf("%d commands were executed, want 11", n)
		}
	})
}

// When a leader goes silent, its in-flight commands are sent to the next leader long
// before the connection times out. Each command is executed once.
func TestInFlightWhenTheLeaderGoesSilent(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *cluster) {
		g := c.group(func(cfg *client.Config) { cfg.DeadAfter = 2 * time.Second })
		ctx := within(t, 20*time.Second)
		for range 2 { // the second finds the leader
			if _, err := g.Propose(ctx, kv.Put("warm", nil, 0)); err != nil {
				t.Fatal(err)
			}
		}
		before := c.ports[0].relay.dialled()
		c.ports[0].relay.freeze(true) // the leader receives the command, but its answer is held back
		command := kv.Add("n", 1)
		done := make(chan error, 1)
		go func() {
			_, err := g.Propose(ctx, command)
			done <- err
		}()
		eventually.True(t, "the command is executed", func() bool { return c.Executed(command) == 1 })
		c.Lead(1)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if n := c.Executed(command); n != 1 {
			t.Errorf("executed %d times", n)
		}
		if n := c.ports[0].relay.dialled(); n != before {
			t.Errorf("the silent node was dialled %d times more", n-before)
		}
	})
}

// One address refuses connections, and the only node was silent once. Calls avoid that node, but
// the client must find out that it is back.
func TestSilentNodeIsTriedAgainWhenNoOtherServes(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *cluster) {
		const refuses = "127.0.0.1:1"
		var back atomic.Bool
		g := c.group(func(cfg *client.Config) {
			cfg.Addresses = append(cfg.Addresses, refuses)
			cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
				if addr == refuses {
					return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
				}
				if !back.Swap(true) {
					return nil, context.DeadlineExceeded
				}
				return c.dial(ctx, network, addr)
			}
		})
		if _, err := g.Propose(within(t, 20*time.Second), kv.Put("k", nil, 0)); err != nil {
			t.Fatal(err)
		}
	})
}

// A command waits while another one opens their session, but not beyond its own deadline.
func TestDeadlineWhileTheSessionIsOpened(t *testing.T) {
	c := start(t, 1, nil)
	c.ports[0].relay.freeze(false)
	g := c.group(patient)
	first := make(chan error, 1)
	go func() {
		_, err := g.Propose(within(t, 20*time.Second), kv.Put("first", nil, 0))
		first <- err
	}()
	eventually.True(t, "the client has dialled", func() bool { return c.ports[0].relay.dialled() > 0 })
	_, err := g.Propose(within(t, time.Millisecond), kv.Put("second", nil, 0))
	if !errors.Is(err, context.DeadlineExceeded) || client.HappenedOf(err) != client.No {
		t.Errorf("the second command: %v, happened: %s", err, client.HappenedOf(err))
	}
	c.ports[0].relay.melt()
	if err := <-first; err != nil {
		t.Errorf("the first command: %v", err)
	}
}

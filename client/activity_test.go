package client_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func TestSuspensionReplacesConnectionAndSession(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *cluster) {
		g, relay := c.group(func(cfg *client.Config) { cfg.DeadAfter = 10 * time.Second }), c.ports[0].relay
		ctx := within(t, time.Hour)
		propose := func() *client.Session {
			t.Helper()
			if _, err := g.Propose(ctx, kv.Add("n", 1)); err != nil {
				t.Fatal(err)
			}
			return client.ImplicitSessions(g)[0]
		}
		first := propose()
		time.Sleep(2 * time.Minute)
		if propose() != first || relay.streams() != 1 {
			t.Fatal("a client that was only idle has replaced its session or connection")
		}

		inFlight := make(chan error)
		go func() {
			_, err := g.ProposeWithoutSession(ctx, kv.Add("in flight", 1))
			inFlight <- err
		}()
		synctest.Wait()
		client.Suspend(g, 30*time.Second)
		if propose() == first || relay.streams() != 2 {
			t.Error("the client has kept its session or connection")
		}
		if err := <-inFlight; err != nil {
			t.Errorf("the command in flight: %v", err)
		}

		client.Suspend(g, 30*time.Second)
		eventually.True(t, "the outdated connection is closed", func() bool { return !client.HasStream(g) })
	})
}

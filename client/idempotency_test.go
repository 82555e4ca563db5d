package client_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

// lateKeys is a node that denies the feature a number of times. Like a cluster at an old level, it ignores keys.
type lateKeys struct {
	*servertest.Node
	denials atomic.Int64
}

func (n *lateKeys) HonorsKeys() bool                { return n.denials.Add(-1) < 0 }
func (n *lateKeys) CheckKeys(context.Context) error { return nil }

func withLateKeys(t *testing.T, test func(*testing.T, *cluster, *lateKeys)) {
	inBubble(t, 1, func(t *testing.T, c *cluster) {
		p, n := c.ports[0], &lateKeys{Node: c.Node(0)}
		p.stop()
		p.cfg.Service = n
		p.restart()
		test(t, c, n)
	})
}

func TestIdempotencyKeyWaitsForTheFeature(t *testing.T) {
	withLateKeys(t, func(t *testing.T, c *cluster, n *lateKeys) {
		ctx, add := within(t, time.Minute), kv.Add("n", 1)
		ordered, err := c.group(nil).OpenSession(client.SessionOptions{Ordered: true})
		if err != nil {
			t.Fatal(err)
		}
		keyed := ordered.WithIdempotencyKey(strings.Repeat("k", service.KeyBytesMax))
		n.denials.Store(1000)
		for _, propose := range []func(context.Context, []byte) (client.Result, error){keyed.Propose, keyed.ProposeWithoutSession} {
			if _, err := propose(ctx, add); !errors.Is(err, client.ErrUnsupported) || client.HappenedOf(err) != client.No || c.Executed(add) != 0 {
				t.Fatalf("executed %d times: %v", c.Executed(add), err)
			}
		}
		for _, denials := range []int64{3, 1000} { // the second call does not ask
			n.denials.Store(denials)
			if _, err := keyed.Propose(ctx, add); err != nil {
				t.Errorf("with %d denials: %v", denials, err)
			}
		}
	})
}

func TestIdempotencyKeyKeepsDoubtInANewSession(t *testing.T) {
	withLateKeys(t, func(t *testing.T, c *cluster, _ *lateKeys) {
		ctx, g := within(t, time.Minute), c.group(nil)
		if _, err := g.Propose(ctx, kv.Add("n", 1)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second) // the bubble's time, for the discovery of nodes
		c.FailNext(engine.ErrMaybe, engine.ErrSessionExpired, engine.ErrDenied)
		if _, err := g.WithIdempotencyKey("k").Propose(ctx, kv.Add("n", 1)); !errors.Is(err, client.ErrDenied) || client.HappenedOf(err) != client.Maybe {
			t.Errorf("happened: %v: %v", client.HappenedOf(err), err)
		}
	})
}

func TestIdempotencyKeyMistakesSendNothing(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *cluster) {
		ctx, g := within(t, time.Minute), c.group(nil)
		refused := func(_ any, err error) {
			t.Helper()
			if !errors.Is(err, client.ErrInvalid) || !strings.Contains(err.Error(), "idempotency key") || c.ports[0].relay.dialled() != 0 {
				t.Errorf("got %v", err)
			}
		}
		for _, key := range []string{"", "\xff", strings.Repeat("k", service.KeyBytesMax+1)} {
			refused(g.KV().WithIdempotencyKey(key).Add(ctx, "n", 1))
			refused(g.WithIdempotencyKey(key).ProposeWithoutSession(ctx, nil))
		}
		store := g.KV().WithIdempotencyKey("k")
		refused(store.Lock(ctx, "l", client.LockOptions{}))
		refused(store.TryLock(ctx, "l", client.LockOptions{}))
		refused(store.PutInSession(ctx, nil, "l", nil))
		refused(store.DeletePrefix(ctx, "l", client.DeleteOptions{}))
	})
}

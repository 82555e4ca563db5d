package clustertest_test

import (
	"errors"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustertest"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

func TestIdempotencyKeys(t *testing.T) {
	clustertest.Run(t, accounts, func(t *testing.T, c *clustertest.Cluster) {
		wantTotal(t, c.Group(), 1)
		c.LoseReplies(time.Minute)
		if err := chargeWithin(t.Context(), c.Group().WithIdempotencyKey("a"), time.Second); client.HappenedOf(err) != client.Maybe {
			t.Fatal(err)
		}
		c.Heal()
		c.Restart(c.Nodes()...)
		other, duplicate := c.NewClient().Group(c.Group().Name()), false
		wantTotal(t, other.WithIdempotencyKey("a").With(client.CallOptions{Duplicate: &duplicate}), 2)
		if !duplicate {
			t.Error("the repeat is no duplicate")
		}
		c.LoseReply()
		wantTotal(t, other.WithIdempotencyKey("b").With(client.CallOptions{WithoutSession: true}), 3)

		ordered, err := other.OpenSession(client.SessionOptions{Ordered: true, Timeout: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		wantTotal(t, ordered.WithIdempotencyKey("a"), 2)
		if _, err := charge.Call(t.Context(), ordered.WithIdempotencyKey("a"), 5); !errors.Is(err, client.ErrKeyReused) {
			t.Errorf("another command with the key: %v", err)
		}
		wantTotal(t, ordered, 4)
	})
}

func TestIdempotencyKeyWithALargeReport(t *testing.T) {
	clustertest.Run(t, clustertest.Config{Machine: func() fsm.Machine { return kv.New() }, Seed: 1}, func(t *testing.T, c *clustertest.Cluster) {
		store, add := c.Group().KV(), [][]byte{kv.Add("n", 1)}
		var absent []kv.Guard
		for _, key := range []string{"a", "b", "c"} {
			if _, err := store.Put(t.Context(), key, make([]byte, 400_000), 0); err != nil {
				t.Fatal(err)
			}
			absent = append(absent, kv.RevisionIs(key, 0))
		}
		for key, txn := range map[string]kv.Txn{"then": {If: absent, Then: add}, "else": {If: absent, Else: add}} {
			for range 2 {
				r, _, err := store.WithIdempotencyKey(key).Transact(t.Context(), txn)
				if err != nil || r.Held || len(r.Failed) != 0 || len(r.Results) != len(txn.Else) {
					t.Errorf("%s: held: %v, %d failed, %d results: %v", key, r.Held, len(r.Failed), len(r.Results), err)
				}
			}
		}
		if w, err := store.Add(t.Context(), "n", 0); w.Number != 1 {
			t.Errorf("the sum is %d: %v", w.Number, err)
		}
	})
}

package clustertest_test

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustertest"
	"github.com/diarchy/diarchy/examples/queue/jobs"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func createFrom(t *testing.T, c *clustertest.Cluster, source, name string, replicas int64) *client.Group {
	t.Helper()
	cl := c.NewClient()
	_, err := cl.CreateGroupFrom(t.Context(), source, &pb.GroupSpec{Name: name, Replicas: replicas})
	must(t, err)
	return cl.Group(name)
}

func TestGroupsAreCheckedSeparately(t *testing.T) {
	clustertest.Run(t, accounts, func(t *testing.T, c *clustertest.Cluster) {
		wantTotal(t, c.Group(), 1)
		var backup bytes.Buffer
		_, err := c.Group().SaveSnapshot(t.Context(), &backup)
		must(t, err)
		for _, replicas := range []int64{1, 3} {
			_, err := charge.Call(t.Context(), createFrom(t, c, "account", "tenant", replicas), 10*int(replicas))
			must(t, err)
			c.Kill(c.LeaderOf("tenant"))
			c.Check()
			must(t, c.NewClient().DestroyGroup(t.Context(), "tenant", "tenant"))
		}
		restored := createFrom(t, c, "account", "restored", 3)
		_, err = restored.RestoreSnapshot(t.Context(), &backup)
		must(t, err)
		wantTotal(t, restored, 2)
	})
}

// relay charges the account once for each event of the shop.
func relay(ctx context.Context, cl *client.Client) error {
	for batch, err := range cl.Group("shop").Consume(ctx, "billing", client.ConsumeOptions{}) {
		if err != nil {
			return err
		}
		for _, event := range batch.Events {
			if _, err := charge.Call(ctx, cl.Group("account").WithIdempotencyKey(event.ID), 1); err != nil {
				return err
			}
		}
		if err := batch.Ack(ctx); err != nil {
			return err
		}
	}
	return nil
}

func TestConsumerRelaysEachEventOnce_extended(t *testing.T) {
	config := accounts
	config.OtherGroups = map[string]func() fsm.Machine{"shop": func() fsm.Machine { return kv.New() }}
	clustertest.Run(t, config, func(t *testing.T, c *clustertest.Cluster) {
		shop := c.NewClient().Group("shop")
		must(t, shop.CreateConsumer(t.Context(), client.ConsumerSpec{Name: "billing"}))
		var relays sync.WaitGroup
		defer relays.Wait()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		start := func(cl *client.Client) {
			relays.Go(func() {
				if err := relay(ctx, cl); ctx.Err() == nil {
					t.Errorf("the relay has ended: %v", err)
				}
			})
		}
		var sold atomic.Int64
		sell := func(ctx context.Context, _ *rand.Rand) error {
			sold.Add(1)
			_, err := shop.KV().Add(ctx, "sold", 1)
			return err
		}
		first := c.NewClient()
		start(first)
		c.Chaos(20*time.Second, sell)

		c.Disconnect(first)
		start(c.NewClient())
		must(t, sell(ctx, nil))
		eventually.NoError(t, "the backlog drains", func() error {
			list, err := shop.Consumers(ctx)
			if err == nil && list[0].Events > 0 {
				err = errors.New(list[0].String())
			}
			return err
		})
		if got := stateOf(t, c.Group()).Charged; got != int(sold.Load()) {
			t.Errorf("%d charges for %d sales", got, sold.Load())
		}
	})
}

func TestQueueDrainsWithoutRoom(t *testing.T) {
	clustertest.Run(t, clustertest.Config{Machine: func() fsm.Machine { return jobs.New() }}, func(t *testing.T, c *clustertest.Cluster) {
		send := func(command string) error {
			_, err := c.Group().Propose(t.Context(), []byte(command))
			return err
		}
		must(t, c.Group().CreateConsumer(t.Context(), client.ConsumerSpec{Name: "absent"}))
		must(t, send(`{"put":{"body":"a"}}`))
		must(t, c.Group().SetLimits(t.Context(), &pb.Limits{BacklogBytes: 1}))
		if err := send(`{"put":{"body":"b"}}`); !errors.Is(err, client.ErrNoRoom) {
			t.Fatalf("a put with a full backlog: %v", err)
		}
		must(t, send(`{"take":{}}`))
		must(t, send(`{"done":{"id":1,"attempt":1}}`))
	})
}

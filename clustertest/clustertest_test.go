package clustertest_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustertest"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/typed"
)

func TestExampleOfRun_extended(test *testing.T) {
	t = test
	ExampleRun()
}

func TestExampleOfChaos_long(test *testing.T) {
	t = test
	ExampleCluster_Chaos()
}

const (
	charge = typed.Command[int, int]("charge")
	read   = typed.Query[struct{}, account]("read")
)

type account struct{ Charged, EndedSessions int }

func newAccount() fsm.Machine {
	return typed.New(typed.Config[account]{Name: "account"},
		typed.OnCommand(charge, func(a *account, _ *typed.Context, amount int) (int, error) {
			a.Charged += amount
			return a.Charged, nil
		}),
		typed.OnQuery(read, func(a *account, _ *typed.Context, _ struct{}) (account, error) { return *a, nil }),
		typed.OnNotice(func(a *account, _ *typed.Context, _ fsm.Notice, _ []fsm.Call) { a.EndedSessions++ }))
}

var accounts = clustertest.Config{Machine: newAccount, Seed: 1}

func chargeWithin(ctx context.Context, to typed.Target, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := charge.Call(ctx, to, 1)
	return err
}

func wantTotal(t *testing.T, to typed.Target, want int) {
	t.Helper()
	if got, err := charge.Call(t.Context(), to, 1); got != want || err != nil {
		t.Fatalf("the total is %d, expected %d: %v", got, want, err)
	}
}

func stateOf(t *testing.T, to typed.Target) account {
	t.Helper()
	a, err := read.Call(t.Context(), to, struct{}{})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func TestLostReplies(t *testing.T) {
	clustertest.Run(t, accounts, func(t *testing.T, c *clustertest.Cluster) {
		c.LoseReply()
		if res, err := c.Group().Propose(t.Context(), charge.MustEncode(1)); !res.Duplicate {
			t.Errorf("in a session: %+v, %v", res, err)
		}
		c.LoseReply()
		bare := c.Group().With(client.CallOptions{WithoutSession: true})
		if _, err := charge.Call(t.Context(), bare, 1); !errors.Is(err, client.ErrOutcomeUnknown) {
			t.Errorf("without a session: %v", err)
		}
		wantTotal(t, bare, 3)
		c.LoseReplies(2 * time.Second)
		if err := chargeWithin(t.Context(), c.Group(), time.Second); err == nil || client.HappenedOf(err) != client.Maybe {
			t.Errorf("with a timeout: %v", err)
		}
		wantTotal(t, c.Group(), 5)
	})
}

func TestFaultsOfNodes_extended(t *testing.T) {
	clustertest.Run(t, accounts, func(t *testing.T, c *clustertest.Cluster) {
		wantTotal(t, c.Group(), 1)
		old := c.Leader()
		c.Partition(old)
		next := c.Leader()
		if next == old {
			t.Fatalf("%s leads although it is cut off", old)
		}
		wantTotal(t, c.Group(), 2)
		c.Kill(next)
		c.Restart(old) // the partition stays
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := read.Call(ctx, c.Group(), struct{}{}); err == nil {
			t.Fatal("a read without a quorum")
		}
		c.Heal()
		wantTotal(t, c.Group(), 3)
		c.Restart(c.Nodes()...)
		wantTotal(t, c.Group(), 4)
	})
}

// A handover needs messages, and each takes simulated time.
func TestKillHandsNothingOver(t *testing.T) {
	clustertest.Run(t, accounts, func(t *testing.T, c *clustertest.Cluster) {
		leader, before := c.Leader(), time.Now()
		if c.Kill(leader); !time.Now().Equal(before) {
			t.Errorf("the leader lived on for %s", time.Since(before))
		}
	})
}

func TestSkipHours_extended(t *testing.T) {
	clustertest.Run(t, clustertest.Config{Machine: NewLeases}, func(t *testing.T, c *clustertest.Cluster) {
		_, before := Take.Call(t.Context(), c.Group(), Lease{"a", "ann"})
		c.Kill(c.Nodes()...)
		c.Advance(3 * time.Hour)
		c.Restart(c.Nodes()...)
		if _, after := Take.Call(t.Context(), c.Group(), Lease{"a", "bob"}); before != nil || after != nil {
			t.Error(before, after)
		}
	})
}

func TestDisconnectEndsASession(t *testing.T) {
	clustertest.Run(t, clustertest.Config{Machine: newAccount, Nodes: 1, Group: "bank"}, func(t *testing.T, c *clustertest.Cluster) {
		worker := c.NewClient()
		session, err := worker.Group("bank").OpenSession(client.SessionOptions{Timeout: 2 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		wantTotal(t, session, 1)
		c.Advance(5 * time.Second)
		before := stateOf(t, session).EndedSessions
		c.Disconnect(worker)
		c.Advance(5 * time.Second)
		if after := stateOf(t, c.Group()).EndedSessions; before != 0 || after != 1 {
			t.Errorf("%d sessions had ended before, and %d after", before, after)
		}
		c.Heal()
		wantTotal(t, worker.Group("bank"), 2)
	})
}

func TestLoopback_extended(t *testing.T) {
	clustertest.Run(t, clustertest.Config{Machine: newAccount, Loopback: true}, func(t *testing.T, c *clustertest.Cluster) {
		wantTotal(t, c.Group(), 1)
		c.Restart(c.Leader())
		c.LoseReply()
		wantTotal(t, c.Group(), 2)
		res, err := http.Get("http://" + c.ClientConfig().Addresses[0] + "/healthz")
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
	})
}

// Chaos must tell a correct service from those that retry a charge as a new command.
func TestChaosFindsDoubleCharges_extended(t *testing.T) {
	for name, service := range map[string]struct {
		options client.CallOptions
		timeout time.Duration
	}{
		"correct":           {timeout: time.Hour},
		"without a session": {client.CallOptions{WithoutSession: true}, time.Hour},
		"after a timeout":   {timeout: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Run(t, accounts, func(t *testing.T, c *clustertest.Cluster) {
				var orders atomic.Int64
				c.Chaos(16*time.Second, func(ctx context.Context, _ *rand.Rand) error {
					orders.Add(1)
					for chargeWithin(ctx, c.Group().With(service.options), service.timeout) != nil && ctx.Err() == nil {
						time.Sleep(100 * time.Millisecond) // the service's backoff
					}
					return ctx.Err()
				})
				if extra := stateOf(t, c.Group()).Charged - int(orders.Load()); extra < 0 || (extra == 0) != (name == "correct") {
					t.Errorf("%d orders, and %d more charges", orders.Load(), extra)
				}
			})
		})
	}
}

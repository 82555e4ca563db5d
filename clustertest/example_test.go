package clustertest_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustertest"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/typed"
)

const (
	Take    = typed.Command[Lease, int]("take") // returns the number of leases granted so far
	ErrHeld = typed.Refusal("held")
)

type Lease struct{ Name, Holder string }

type Leases struct {
	Held    fsm.Timers[string]
	Granted int
}

func (s *Leases) take(c *typed.Context, l Lease) (int, error) {
	if held, ok := s.Held.Get(l.Name); ok {
		return 0, fmt.Errorf("%w: by %s", ErrHeld, held.Value)
	}
	s.Held.Set(l.Name, c.When().Add(10*time.Minute).UnixNano(), l.Holder)
	s.Granted++
	return s.Granted, nil
}

func (s *Leases) expire(c *typed.Context, t fsm.Timer[string]) { c.Emit("expired", t.Key) }

func NewLeases() fsm.Machine {
	return typed.New(typed.Config[Leases]{Name: "leases"}, typed.OnCommand(Take, (*Leases).take), typed.OnTimer((*Leases).expire))
}

// t stands for the argument of your test function.
var t *testing.T

// A lease survives a lost reply and the leader's crash, and then expires.
func ExampleRun() {
	clustertest.Run(t, clustertest.Config{Machine: NewLeases}, func(t *testing.T, c *clustertest.Cluster) {
		ctx, group := t.Context(), c.Group()
		c.LoseReply()
		if _, err := Take.Call(ctx, group, Lease{"a", "ann"}); err != nil {
			t.Fatal(err)
		}
		c.Kill(c.Leader())
		if _, err := Take.Call(ctx, group, Lease{"a", "bob"}); !errors.Is(err, ErrHeld) {
			t.Fatalf("after a failover: %v", err)
		}
		c.Advance(10 * time.Minute)
		if granted, err := Take.Call(ctx, group, Lease{"a", "bob"}); granted != 2 {
			t.Fatalf("after the expiry: %d, %v", granted, err)
		}
	})
}

func ExampleCluster_Chaos() {
	clustertest.Run(t, clustertest.Config{Machine: NewLeases}, func(t *testing.T, c *clustertest.Cluster) {
		c.Chaos(2*time.Minute, func(ctx context.Context, r *rand.Rand) error {
			_, err := Take.Call(ctx, c.Group(), Lease{fmt.Sprint(r.IntN(100)), "ann"})
			if errors.Is(err, ErrHeld) {
				return nil
			}
			return err
		})
	})
}

//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/lab/topology"
	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
)

// threeRegions has two voters in east, two in west and one in eu. The first one leads.
var threeRegions = topology.Topology{
	Voters: []string{"east", "east", "west", "west", "eu"},
	RTT: func(a, b string) float64 {
		return map[[2]string]float64{{"east", "west"}: 60e3, {"east", "eu"}: 80e3, {"eu", "west"}: 140e3}[[2]string{min(a, b), max(a, b)}]
	},
}

// regionRate is the operations a second of each region's client.
const regionRate = 100

// regions measures reads while the clients of all regions read and write.
func (b *bench) regions(ctx context.Context, t *table) error {
	all, err := b.start(ctx, b.kinds, threeRegions)
	defer b.stop(all)
	if err != nil {
		return err
	}
	clients := make([][]store.Store, len(all))
	err = together(all, func(i int, c *cluster) (err error) {
		clients[i], err = c.connectRegions(ctx)
		return err
	})
	if err != nil {
		return err
	}
	for _, writes := range []int{5, 50} {
		got := make([][3]figures, len(all))
		err := b.takeTurns(all, func(i int, c *cluster) error {
			return c.playRegions(ctx, clients[i], &got[i], load{read: true, rate: regionRate, writes: writes}, b.turn)
		})
		if err != nil {
			return err
		}
		for region, name := range threeRegions.Places() {
			least := micros(threeRegions.Read(threeRegions.Voters[0], name, ""))
			t.add("Writes", fmt.Sprint(writes, " %"))
			t.add("From", name)
			t.add("Least", setting(least))
			for i, c := range all {
				if f := &got[i][region]; c.engine == etcd {
					t.add(c.name, f.cell(load{}))
				} else {
					t.judge(c.name+": p50 ≤ 1.15 least", f.cell(load{}), f.sound() && f.p50() <= least*115/100)
				}
			}
			t.endRow()
		}
	}
	return nil
}

// connectRegions moves the leader to the first node, and returns a client beside the first node of each region.
func (c *cluster) connectRegions(ctx context.Context) (clients []store.Store, err error) {
	err = await(ctx, 200*time.Millisecond, func(ctx context.Context) error {
		if err := c.settle(ctx); err != nil || c.leader == 0 {
			return err
		}
		return errors.Join(c.moveLeader(ctx, c.leader, 0), errors.New("the first node does not lead"))
	})
	if err != nil {
		return nil, err
	}
	for _, region := range threeRegions.Places() {
		s, err := c.connectOnly(slices.Index(threeRegions.Voters, region))
		if err == nil {
			err = await(ctx, 20*time.Millisecond, func(ctx context.Context) error { return s.Get(ctx, store.Key(0)) })
		}
		if err != nil {
			return nil, err
		}
		clients = append(clients, s)
	}
	return clients, nil
}

// playRegions runs one turn, with all clients at the same time.
func (c *cluster) playRegions(ctx context.Context, clients []store.Store, got *[3]figures, l load, length time.Duration) error {
	var running sync.WaitGroup
	errs, term := make([]error, len(clients)), c.term
	for i, s := range clients {
		running.Go(func() { errs[i] = got[i].turn(ctx, s, l, time.Second, length) })
	}
	running.Wait()
	if err := errors.Join(append(errs, c.settle(ctx))...); err != nil {
		return err
	}
	if c.term != term {
		return errors.New("the leader has changed")
	}
	return nil
}

//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
)

// A layout has the round trips between all nodes of a cluster.
type layout [][]time.Duration

func evenly(rtt time.Duration) layout {
	return layout{{0, rtt, rtt}, {rtt, 0, rtt}, {rtt, rtt, 0}}
}

// leastRead returns the time until a node has heard from the leader, and from half of the voters.
func (l layout) leastRead(node, leader int) time.Duration {
	others := slices.Delete(slices.Clone(l[node]), leader, leader+1)
	slices.Sort(others)
	return max(l[node][leader], others[(len(l)+1)/2-2])
}

// The part "regions" has two voters in east, two in west and one in eu. The first one leads.
var (
	regionNames = []string{"east", "west", "eu"}
	regionOf    = []int{0, 0, 1, 1, 2}
	regionRTTs  = [3][3]time.Duration{{0, 60, 80}, {60, 0, 140}, {80, 140, 0}} // ms
)

// regionRate is the operations a second of each region's client.
const regionRate = 100

func threeRegions() (l layout) {
	for _, from := range regionOf {
		var row []time.Duration
		for _, to := range regionOf {
			row = append(row, regionRTTs[from][to]*time.Millisecond)
		}
		l = append(l, row)
	}
	return l
}

// regions measures reads while the clients of all regions read and write.
func (b *bench) regions(ctx context.Context, t *table) error {
	l := threeRegions()
	all, err := b.startWith(ctx, b.kinds, l, 0)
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
		for round := range b.rounds {
			for i := range all {
				if round%2 == 1 {
					i = len(all) - 1 - i
				}
				if err := all[i].playRegions(ctx, clients[i], &got[i], load{read: true, rate: regionRate, writes: writes}, b.turn); err != nil {
					return fmt.Errorf("%s: %w", all[i].name, err)
				}
			}
		}
		for region, name := range regionNames {
			least := l.leastRead(slices.Index(regionOf, region), 0)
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
	for region := range regionNames {
		s, err := c.connectOnly(slices.Index(regionOf, region))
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

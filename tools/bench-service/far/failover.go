//go:build linux

package main

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
)

const kills = 3

// failover kills leaders. The load is light, so all clusters run at the same time.
func (b *bench) failover(ctx context.Context, rtt time.Duration, t *table) error {
	all, err := b.start(ctx, b.kinds, rtt, 0)
	defer b.stop(all)
	if err != nil {
		return err
	}
	pauses := make([][kills]time.Duration, len(all))
	err = together(all, func(i int, c *cluster) error {
		s, err := c.connect(anyNode)
		for k := 0; k < kills && err == nil; k++ {
			pauses[i][k], err = c.replaceLeader(ctx, s, rtt)
		}
		slices.Sort(pauses[i][:])
		return err
	})
	if err != nil {
		return err
	}
	t.add("Round trip", setting(rtt))
	for i, c := range all {
		t.add(c.name, ms(pauses[i][kills/2])+", "+ms(pauses[i][kills-1]))
	}
	for i, c := range all {
		if limit := 5*rtt + 100*time.Millisecond; c.engine == vsr {
			t.judge(c.name+": longest ≤ 5 round trips + 100 ms", "≤ "+ms(limit), pauses[i][kills-1] <= limit)
		}
	}
	t.endRow()
	return nil
}

// replaceLeader kills the leader under a load of writes, and returns the time until the first
// answer to a write that began later. Then it starts the node again.
func (c *cluster) replaceLeader(ctx context.Context, s store.Store, rtt time.Duration) (pause time.Duration, err error) {
	writes := load{rate: 200}
	// A node that has just started must have found its peers, and measured their distance.
	if err := errors.Join(new(figures).turn(ctx, s, writes, 0, time.Second+5*rtt), c.settle(ctx)); err != nil {
		return 0, err
	}
	loading, stop := context.WithCancel(ctx)
	defer stop()
	var mu sync.Mutex
	var killed time.Time
	var killing sync.WaitGroup
	killing.Go(func() {
		time.Sleep(100*time.Millisecond + 2*rtt)
		mu.Lock()
		_ = c.processes[c.leader].Process.Kill()
		killed = time.Now()
		mu.Unlock()
	})
	err = writes.apply(loading, s, time.Now().Add(settleWithin), func(planned time.Time, err error) {
		mu.Lock()
		defer mu.Unlock()
		if err == nil && pause == 0 && !killed.IsZero() && planned.After(killed) {
			pause = time.Since(killed)
			stop()
		}
	})
	killing.Wait()
	c.kill(c.leader)
	if err != nil || pause == 0 {
		return 0, errors.Join(errors.New("no write succeeded after the leader was killed"), err, ctx.Err())
	}
	if err := c.startNode(c.leader); err != nil {
		return 0, err
	}
	return pause, c.settle(ctx)
}

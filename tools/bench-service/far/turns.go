//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// loadsOr returns the reads or the writes among -loads. Without that flag it returns the part's own.
func (b *bench) loadsOr(own ...load) []load {
	if b.loads == nil {
		return own
	}
	return slices.DeleteFunc(slices.Clone(b.loads), func(l load) bool { return l.read != own[0].read })
}

// crowdMax is the largest number of clients that look for the most that a system can take.
const crowdMax = 4096

// takeTurns plays the rounds of all clusters in alternating order: A B B A.
func (b *bench) takeTurns(all []*cluster, play func(i int, c *cluster) error) error {
	for round := range b.rounds {
		for i := range all {
			if round%2 == 1 {
				i = len(all) - 1 - i
			}
			err := play(i, all[i])
			if err != nil {
				return fmt.Errorf("%s: %w", all[i].name, err)
			}
		}
	}
	return nil
}

// compare measures the clusters under a load, from beside their leaders.
func (b *bench) compare(ctx context.Context, all []*cluster, l load, rtt time.Duration) ([]figures, error) {
	unmeasured := 50*time.Millisecond + 2*rtt
	loads, out := make([]load, len(all)), make([]figures, len(all))
	for i, c := range all {
		if loads[i] = l; l.percent == 0 {
			continue
		}
		var most figures
		crowd := load{read: l.read, clients: min(crowdMax, 512+64*int(rtt.Milliseconds()))}
		if err := c.play(ctx, &most, crowd, 2*unmeasured, b.turn); err != nil {
			return nil, fmt.Errorf("%s: %w", c.name, err)
		}
		out[i].rate = max(1, int(most.perSecond())*l.percent/100)
		loads[i] = load{read: l.read, rate: out[i].rate}
	}
	return out, b.takeTurns(all, func(i int, c *cluster) error { return c.play(ctx, &out[i], loads[i], unmeasured, b.turn) })
}

// play runs one turn, and notes whether the leader has changed.
func (c *cluster) play(ctx context.Context, f *figures, l load, unmeasured, length time.Duration) error {
	term := c.term
	err := f.turn(ctx, c.store, l, unmeasured, length)
	if err == nil {
		err = c.settle(ctx)
	}
	if c.term != term {
		f.newLeaders++
	}
	return err
}

//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
)

// A player is a client of a cluster that takes turns with others.
type player struct {
	*cluster
	title  string
	client *store.Store
}

// besideLeaders returns a player for each cluster.
func besideLeaders(all []*cluster) (players []player) {
	for _, c := range all {
		players = append(players, player{c, c.name, &c.store})
	}
	return players
}

// loadsOr returns the reads or the writes among -loads. Without that flag it returns the part's own.
func (b *bench) loadsOr(own ...load) []load {
	if b.loads == nil {
		return own
	}
	return slices.DeleteFunc(slices.Clone(b.loads), func(l load) bool { return l.read != own[0].read })
}

// crowdMax is the largest number of clients that look for the most that a system can take.
const crowdMax = 4096

// compare measures the players under a load, in alternating order: A B B A.
func (b *bench) compare(ctx context.Context, players []player, l load, rtt time.Duration) ([]figures, error) {
	unmeasured := 50*time.Millisecond + 2*rtt
	loads, out := make([]load, len(players)), make([]figures, len(players))
	for i, p := range players {
		if loads[i] = l; l.percent == 0 {
			continue
		}
		var most figures
		crowd := load{read: l.read, clients: min(crowdMax, 512+64*int(rtt.Milliseconds()))}
		if err := p.play(ctx, &most, crowd, 2*unmeasured, b.turn); err != nil {
			return nil, err
		}
		out[i].rate = max(1, int(most.perSecond())*l.percent/100)
		loads[i] = load{read: l.read, rate: out[i].rate}
	}
	for round := range b.rounds {
		for i := range players {
			if round%2 == 1 {
				i = len(players) - 1 - i
			}
			if err := players[i].play(ctx, &out[i], loads[i], unmeasured, b.turn); err != nil {
				return nil, err
			}
		}
	}
	return out, nil
}

// play runs one turn, and notes whether the leader has changed.
func (p player) play(ctx context.Context, f *figures, l load, unmeasured, length time.Duration) error {
	term := p.term
	err := f.turn(ctx, *p.client, l, unmeasured, length)
	if err == nil {
		err = p.settle(ctx)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", p.title, err)
	}
	if p.term != term {
		f.newLeaders++
	}
	return nil
}

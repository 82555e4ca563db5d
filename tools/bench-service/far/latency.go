//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
)

func (b *bench) writes(ctx context.Context, rtt time.Duration, t *table) error {
	all, err := b.start(ctx, b.kinds, rtt, 0)
	defer b.stop(all)
	if err != nil {
		return err
	}
	return b.writeRows(ctx, besideLeaders(all), rtt, 0, t)
}

func (b *bench) syncs(ctx context.Context, rtt time.Duration, t *table) error {
	kinds := b.kinds
	if slices.ContainsFunc(kinds, func(k kind) bool { return k.engine == vsr }) { // only it has goals here
		kinds = slices.DeleteFunc(slices.Clone(kinds), func(k kind) bool { return k.engine != vsr && k.engine != etcd })
	}
	all, err := b.start(ctx, kinds, rtt, slices.Max(b.slow))
	defer b.stop(all)
	for _, sync := range b.slow {
		if err == nil {
			b.setSyncs(all, sync)
			err = b.writeRows(ctx, besideLeaders(all), rtt, sync, t)
		}
	}
	return err
}

// writeRows measures a lone writer, on whom the goal of the other loads depends, and then those.
func (b *bench) writeRows(ctx context.Context, players []player, rtt, sync time.Duration, t *table) error {
	alone := load{clients: 1}
	others := slices.DeleteFunc(b.loadsOr(load{rate: 100}, load{rate: 300}, load{percent: 25}), func(l load) bool { return l == alone })
	var lone []figures
	for _, l := range append([]load{alone}, others...) {
		got, err := b.compare(ctx, players, l, rtt)
		if err != nil {
			return err
		}
		if l == alone {
			lone = got
		}
		t.add("Round trip", setting(rtt))
		if sync > 0 {
			t.add("Sync", setting(sync))
		}
		addFigures(t, players, l, got)
		for i, p := range players {
			if p.engine != vsr {
				continue
			}
			f, limit := &got[i], lone[i].p50()*11/10+max(sync, b.sync)
			if head := p.title + ": p50 ≤ 1.1 lone + sync"; l.clients > 0 {
				t.add(head, "")
			} else {
				t.judge(head, "≤ "+ms(limit), f.sound() && f.p50() <= limit)
			}
			if last := len(players) - 1; players[last].engine == etcd {
				r := ratio(f.p50(), got[last].p50())
				if head, cell := p.title+": p50 ≤ 1.05 etcd", fmt.Sprintf("%.2f", r); l.percent > 0 && r > 1.05 {
					t.add(head, cell+" at another rate") // says nothing about etcd under the same load
				} else {
					t.judge(head, cell, f.sound() && r <= 1.05)
				}
			}
		}
		t.endRow()
	}
	return nil
}

func addFigures(t *table, players []player, l load, got []figures) {
	t.add("Load", l.String())
	for i, p := range players {
		t.add(p.title, got[i].cell(l))
	}
}

func (b *bench) reads(ctx context.Context, rtt time.Duration, t *table) error {
	all, err := b.start(ctx, b.kinds, rtt, 0)
	defer b.stop(all)
	if err != nil {
		return err
	}
	limit := rtt*11/10 + time.Millisecond
	for _, l := range b.loadsOr(load{read: true, rate: 100}, load{read: true, rate: 300}, load{read: true, percent: 25}) {
		players, err := readers(ctx, all)
		if err != nil {
			return err
		}
		got, err := b.compare(ctx, players, l, rtt)
		if err != nil {
			return err
		}
		t.add("Round trip", setting(rtt))
		addFigures(t, players, l, got)
		for i, p := range players {
			if head := p.title + ": p50 ≤ 1.1 round trips + 1 ms"; p.engine != etcd && l.clients > 1 {
				t.add(head, "")
			} else if p.engine != etcd {
				t.judge(head, "≤ "+ms(limit), got[i].sound() && got[i].p50() <= limit)
			}
		}
		t.endRow()
	}
	return nil
}

// readers returns a player beside each leader, and for Diarchy one beside a present follower.
func readers(ctx context.Context, all []*cluster) ([]player, error) {
	players := besideLeaders(all)
	for _, c := range all {
		if c.engine == etcd {
			continue
		}
		s, err := c.connectOnly(c.follower())
		if err == nil {
			err = await(ctx, 20*time.Millisecond, func(ctx context.Context) error { return s.Get(ctx, store.Key(0)) })
		}
		if err != nil {
			return nil, fmt.Errorf("%s, at a follower: %w", c.name, err)
		}
		players = append(players, player{c, c.name + ", follower", &s})
	}
	return players, nil
}

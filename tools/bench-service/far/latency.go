//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// writes measures a lone writer, on whom the goal of the other loads depends, and then those.
func (b *bench) writes(ctx context.Context, rtt time.Duration, t *table) error {
	all, err := b.start(ctx, b.kinds, evenly(rtt))
	defer b.stop(all)
	if err != nil {
		return err
	}
	alone := load{clients: 1}
	others := slices.DeleteFunc(b.loadsOr(load{rate: 100}, load{rate: 300}, load{percent: 25}), func(l load) bool { return l == alone })
	var lone []figures
	for _, l := range append([]load{alone}, others...) {
		got, err := b.compare(ctx, all, l, rtt)
		if err != nil {
			return err
		}
		if l == alone {
			lone = got
		}
		addFigures(t, all, l, rtt, got)
		for i, c := range all {
			if c.engine != vsr {
				continue
			}
			f, limit := &got[i], lone[i].p50()*11/10+b.sync
			if head := c.name + ": p50 ≤ 1.1 lone + sync"; l.clients > 0 {
				t.add(head, "")
			} else {
				t.judge(head, "≤ "+ms(limit), f.sound() && f.p50() <= limit)
			}
			if last := len(all) - 1; all[last].engine == etcd {
				r := ratio(f.p50(), got[last].p50())
				if head, cell := c.name+": p50 ≤ 1.05 etcd", fmt.Sprintf("%.2f", r); l.percent > 0 && r > 1.05 {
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

func addFigures(t *table, all []*cluster, l load, rtt time.Duration, got []figures) {
	t.add("Round trip", setting(rtt))
	t.add("Load", l.String())
	for i, c := range all {
		t.add(c.name, got[i].cell(l))
	}
}

func (b *bench) reads(ctx context.Context, rtt time.Duration, t *table) error {
	all, err := b.start(ctx, b.kinds, evenly(rtt))
	defer b.stop(all)
	if err != nil {
		return err
	}
	limit := rtt*11/10 + time.Millisecond
	for _, l := range b.loadsOr(load{read: true, rate: 100}, load{read: true, rate: 300}, load{read: true, percent: 25}) {
		got, err := b.compare(ctx, all, l, rtt)
		if err != nil {
			return err
		}
		addFigures(t, all, l, rtt, got)
		for i, c := range all {
			if head := c.name + ": p50 ≤ 1.1 round trips + 1 ms"; c.engine != etcd && l.clients > 1 {
				t.add(head, "")
			} else if c.engine != etcd {
				t.judge(head, "≤ "+ms(limit), got[i].sound() && got[i].p50() <= limit)
			}
		}
		t.endRow()
	}
	return nil
}

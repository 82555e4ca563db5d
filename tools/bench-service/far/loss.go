//go:build linux

package main

import (
	"context"
	"fmt"
	"time"
)

// loss runs the clusters of all round trips at the same time, under a light load. It counts views
// and terms, which never decrease, so it also sees a leader that lost its place and regained it.
func (b *bench) loss(ctx context.Context, t *table) error {
	var all []*cluster
	defer func() { b.stop(all) }()
	for _, rtt := range b.rtts {
		some, err := b.start(ctx, b.kinds, evenly(rtt))
		if all = append(all, some...); err != nil {
			return err
		}
	}
	writes, got, terms := load{rate: 20}, make([]figures, len(all)), make([]uint64, len(all))
	err := together(all, func(i int, c *cluster) error {
		if err := c.settle(ctx); err != nil {
			return err
		}
		first := c.term
		c.hub.eachLink(func(_, _ int, l *link) { l.loss, l.jitter = 0.01, l.delay/5 })
		if err := got[i].turn(ctx, c.store, writes, time.Second, b.lossFor); err != nil {
			return err
		}
		err := c.settle(ctx)
		terms[i] = c.term - first
		return err
	})
	if err != nil {
		return err
	}
	for row, rtt := range b.rtts {
		t.add("Round trip", setting(rtt))
		t.add("For", b.lossFor.String())
		first := row * len(b.kinds)
		for i, k := range b.kinds {
			t.add(k.name, fmt.Sprintf("%d; %s", terms[first+i], got[first+i].cell(writes)))
		}
		for i, k := range b.diarchyKinds() {
			t.judge(k.name+": no change of leader", fmt.Sprint(terms[first+i]), terms[first+i] == 0)
		}
		t.endRow()
	}
	return nil
}

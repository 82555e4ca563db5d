//go:build linux

package main

import (
	"context"
	"fmt"
	"time"
)

// slowFollower compares three clusters of each engine: an even one, one with a follower 10 times as
// far away, and one with a follower whose syncs take 10 times as long. All other syncs take 1 ms.
func (b *bench) slowFollower(ctx context.Context, rtt time.Duration, t *table) error {
	const sync, factor = time.Millisecond, 10
	var kinds []kind
	for _, k := range b.diarchyKinds() {
		far, slow := k, k
		far.name, slow.name = k.name+", far", k.name+", slow disk"
		kinds = append(kinds, k, far, slow)
	}
	all, err := b.start(ctx, kinds, rtt, sync)
	defer b.stop(all)
	if err != nil {
		return err
	}
	for i := 0; i < len(all); i += 3 {
		far, slow := all[i+1], all[i+2]
		far.hub.eachLink(func(from, to int, l *link) {
			if from == far.follower() || to == far.follower() {
				l.delay *= factor
			}
		})
		slow.hub.holdSyncs(slow.follower(), factor*max(sync, b.sync)-b.sync)
	}
	players := besideLeaders(all)
	for _, l := range b.loadsOr(load{rate: 300}) {
		got, err := b.compare(ctx, players, l, rtt)
		if err != nil {
			return err
		}
		t.add("Round trip", setting(rtt))
		addFigures(t, players, l, got)
		for i, p := range players {
			if even := i - i%3; i != even {
				r := ratio(got[i].p50(), got[even].p50())
				t.judge(p.title+": p50 ≤ 1.05 times", fmt.Sprintf("%.2f", r), got[i].sound() && r <= 1.05)
			}
		}
		t.endRow()
	}
	return nil
}

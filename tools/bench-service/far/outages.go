//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
)

// An outage is a fault of the leader's node or of the network. It lasts until the clusters are stopped.
type outage struct {
	name   string
	goal   time.Duration // for the median; 0 if there is none
	strike func(*cluster)
}

var outages = []outage{
	{"kill", 500 * time.Millisecond, func(c *cluster) { c.kill(c.leader) }},
	{"silent", 0, func(c *cluster) {
		c.hub.eachLink(func(from, to int, l *link) {
			if from == c.leader || to == c.leader {
				l.loss = 1
			}
		})
	}},
	{"forget", 5 * time.Second, func(c *cluster) { c.hub.forgetConnections() }},
	{"mtu", 8 * time.Second, func(c *cluster) { c.hub.setPort(c.leader, link{sizeMax: 1450}) }},
	{"narrow", 30 * time.Second, func(c *cluster) { c.hub.setPort(c.leader, link{rate: 256e3 / 8, queue: 300 * time.Millisecond}) }},
}

func parseOutage(name string) (outage, error) {
	i := slices.IndexFunc(outages, func(o outage) bool { return o.name == name })
	if i < 0 {
		return outage{}, fmt.Errorf("%q is not a fault", name)
	}
	return outages[i], nil
}

const (
	outageRTT = time.Millisecond
	outageMTU = 1500
	// The client writes one value after the other. Writes go on steadily from the first of steadyWrites that succeed in a row.
	outageBytes  = 4000
	writeTimeout = 250 * time.Millisecond
	writePause   = 20 * time.Millisecond
	steadyWrites = 10
	outageMax    = time.Minute
	// warmUp lets new nodes find their peers, and measure their distance.
	warmUp = 3 * time.Second
)

// outages gives each run of each fault new clusters. The load is light, so those of all kinds run at the same time.
func (b *bench) outages(ctx context.Context, t *table) error {
	defer func(usual int) { b.mtu = usual }(b.mtu)
	b.mtu = outageMTU
	for _, o := range b.faults {
		pauses := make([][]time.Duration, len(b.kinds))
		for range b.runs {
			all, err := b.start(ctx, b.kinds, evenly(outageRTT))
			if err == nil {
				err = together(all, func(i int, c *cluster) error {
					pause, err := c.suffer(ctx, o)
					pauses[i] = append(pauses[i], pause)
					return err
				})
			}
			if b.stop(all); err != nil {
				return fmt.Errorf("%s: %w", o.name, err)
			}
		}
		t.add("Fault", o.name)
		for i, k := range b.kinds {
			slices.Sort(pauses[i])
			t.add(k.name, fmt.Sprintf("%s (%s to %s)", seconds(pauses[i][b.runs/2]), seconds(pauses[i][0]), seconds(pauses[i][b.runs-1])))
		}
		for i, k := range b.diarchyKinds() {
			if head := k.name + ": median"; o.goal == 0 {
				t.add(head, "")
			} else {
				t.judge(head, "≤ "+seconds(o.goal), pauses[i][b.runs/2] <= o.goal)
			}
		}
		t.endRow()
	}
	return nil
}

// suffer returns the time from a fault until writes through a follower go on steadily, or outageMax.
func (c *cluster) suffer(ctx context.Context, o outage) (time.Duration, error) {
	var s store.Store
	for warm := false; !warm; {
		var err error
		leader := c.leader
		s, err = c.connectOnly(c.follower())
		if err != nil {
			return 0, err
		}
		for begin := time.Now(); time.Since(begin) < warmUp; {
			if untilSteady(ctx, s, time.Now()) == outageMax {
				return 0, fmt.Errorf("writes fail before the fault: %v", ctx.Err())
			}
		}
		if err := c.settle(ctx); err != nil {
			return 0, err
		}
		warm = c.leader == leader
	}
	struck := time.Now()
	o.strike(c)
	return untilSteady(ctx, s, struck), ctx.Err()
}

// untilSteady returns the time from a moment until the answer to the first of the steady writes, or outageMax.
func untilSteady(ctx context.Context, s store.Store, since time.Time) time.Duration {
	var first time.Duration
	value := make([]byte, outageBytes)
	for good := 0; good < steadyWrites; time.Sleep(writePause) {
		if ctx.Err() != nil || good == 0 && time.Since(since) >= outageMax {
			return outageMax
		}
		one, cancel := context.WithTimeout(ctx, writeTimeout)
		err := s.Put(one, store.Key(0), value)
		cancel()
		if good++; err != nil {
			good = 0
		} else if good == 1 {
			first = time.Since(since)
		}
	}
	return min(first, outageMax)
}

func seconds(d time.Duration) string {
	switch {
	case d >= outageMax:
		return fmt.Sprintf("over %.0f", outageMax.Seconds())
	case d < time.Second:
		return fmt.Sprintf("%.2f", d.Seconds())
	}
	return fmt.Sprintf("%.1f", d.Seconds())
}

package compare

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// costOf returns the cost per operation, from the nodes' usage before and after a round. A
// node counts as the leader if it was the leader at the end.
func costOf(before, after []Usage, own time.Duration, done int64) Cost {
	var c Cost
	if done == 0 || len(before) != len(after) {
		return c
	}
	per := func(v float64) *float64 { v /= float64(done); return &v }
	if own > 0 {
		c.ClientsCPUus = per(float64(own.Microseconds()))
	}
	known, some := ^Figures(0), Figures(0)
	var leader, followers, rss float64
	var sum Usage
	for i, a := range after {
		b := before[i]
		known, some = known&a.Known&b.Known, some|a.Known&b.Known
		if cpu := a.CPUus - b.CPUus; a.Leader {
			leader += cpu
		} else {
			followers += cpu
		}
		sum.MachineCPUus += a.MachineCPUus - b.MachineCPUus
		sum.Allocs += a.Allocs - b.Allocs
		sum.WireBytes += a.WireBytes - b.WireBytes
		sum.DiskBytes += a.DiskBytes - b.DiskBytes
		sum.Fsyncs += a.Fsyncs - b.Fsyncs
		rss = max(rss, a.RSSBytes)
	}
	if known.Has(KnowsCPU | KnowsLeader) {
		c.LeaderCPUus, c.FollowersCPUus = per(leader), per(followers)
	}
	for figure, f := range map[Figures]struct {
		to **float64
		v  float64
	}{
		KnowsMachineCPU: {&c.MachinesCPUus, sum.MachineCPUus}, KnowsAllocs: {&c.Allocs, sum.Allocs},
		KnowsWireBytes: {&c.WireBytes, sum.WireBytes}, KnowsDiskBytes: {&c.DiskBytes, sum.DiskBytes}, KnowsFsyncs: {&c.Fsyncs, sum.Fsyncs},
	} {
		if known.Has(figure) {
			*f.to = per(f.v)
		}
	}
	if some.Has(KnowsRSS) {
		c.RSSBytes = &rss
	}
	return c
}

// lagger is a Cluster that can cheaply report how many entries its slowest replica is behind.
type lagger interface {
	lag(ctx context.Context) (float64, bool)
}

// lagEvery is the interval between measurements of the lag.
const lagEvery = 500 * time.Millisecond

// watchLag measures the lag in the background. The returned function stops the measurement
// and returns the greatest lag.
func watchLag(ctx context.Context, c Cluster) func() *float64 {
	l, ok := c.(lagger)
	if !ok {
		return func() *float64 { return nil }
	}
	var most *float64
	stop := notify.Go(ctx, func(ctx context.Context) {
		for notify.Sleep(ctx, lagEvery) {
			if n, ok := l.lag(ctx); ok && (most == nil || n > *most) {
				most = &n
			}
		}
	})
	return func() *float64 { stop(); return most }
}

func (c *agentCluster) lag(ctx context.Context) (float64, bool) {
	s, err := c.nodes.Status(ctx, groupName)
	if err != nil {
		return 0, false
	}
	most := 0.0
	for _, r := range s.GetReplicas() {
		most = max(most, float64(r.GetLag()))
	}
	return most, true
}

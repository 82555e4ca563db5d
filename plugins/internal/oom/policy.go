// Package oom kills a growing plugin just before its control group runs out of memory. The kernel would otherwise
// choose, and Kubernetes makes it kill the whole container. Every replica executes the same command, so one command
// could then kill all nodes.
//
// It polls, so the kernel can be faster. It is not a limit for each plugin: see plugins.Limits. Read policy.go first.
package oom

import (
	"time"

	"github.com/diarchy/diarchy/internal/base/system/memlimit"
)

// Growth counts within the node's least reserve, where the node already rejects writes. By half of that, it has also
// suspended replicas. Killing comes last.
func countBelow(h memlimit.Headroom) int64 { return memlimit.LeastReserve(h.Limit) }
func killBelow(h memlimit.Headroom) int64  { return countBelow(h) / 8 * 3 }

// noise is a change of the headroom that says nothing about any process.
func noise(h memlimit.Headroom) int64 { return countBelow(h) / 32 }

const (
	// fastestGrowth is in bytes per nanosecond. A process that fills huge pages comes close to it.
	fastestGrowth = 8

	intervalMin = 2 * time.Millisecond
	intervalMax = 2 * time.Second
)

// interval returns the time until the next sample.
func interval(h memlimit.Headroom) time.Duration {
	if h.Limit == 0 {
		return intervalMax
	}
	return min(max(time.Duration((h.Free-killBelow(h)/2)/fastestGrowth), intervalMin), intervalMax)
}

// A sample is the headroom, and the memory of each plugin process by its PID.
type sample struct {
	memlimit.Headroom
	sizes map[int]int64
}

// A policy chooses the process to kill. The largest is often innocent, so it looks at growth.
type policy struct {
	baseline sample // what growth is measured from
}

// victim returns the PID of the process to kill, or 0.
func (p *policy) victim(now sample) (pid int) {
	if p.baseline.Limit == 0 || now.Free >= min(countBelow(now.Headroom), p.baseline.Free) {
		p.baseline = now
		return 0
	}
	lost := p.baseline.Free - now.Free
	if now.Free >= killBelow(now.Headroom) || lost < noise(now.Headroom) {
		return 0
	}
	var most, all int64
	for id, size := range now.sizes {
		grown := size - p.baseline.sizes[id]
		all += max(0, grown)
		if grown > most {
			pid, most = id, grown
		}
	}
	if all < lost/4 { // the node itself or another program has taken the memory
		p.baseline = now
		return 0
	}
	return pid
}

// Package slowdisk decides when the leaders on a node give way to nodes with faster disks.
//
// On throttled volumes, the slowest disk is the one with the longest queue, which changes from second to second. A
// handover adds writes to all of them. So the difference must last, few groups move at a time, and a failure is followed
// by a pause. A disk that hangs or fails is not this package's business. It has no clock of its own.
package slowdisk

import (
	"maps"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

const (
	// lasting is for how long another disk must have been faster.
	lasting = 15 * time.Second
	// gapMax is the longest time between two comparisons that count as consecutive. An idle leader makes one in half that time.
	gapMax = 10 * time.Second
	// atOnce is how many handovers may be under way.
	atOnce = 2
	// The range of the pause after a failure, which doubles until a handover succeeds.
	pauseMin, pauseMax = 10 * time.Second, 5 * time.Minute
)

// A Pacer is shared by the replicas of a node, and safe for concurrent use. The zero value is ready.
type Pacer struct {
	mu       sync.Mutex
	faster   map[engine.NodeID]streak
	underWay int
	pause    time.Duration
	resumeAt time.Time
}

// A streak is consecutive comparisons in which another node's disk was faster.
type streak struct{ first, last time.Time }

// Compare records a sync time of this node, which IsSlow, and one of another node. It reports whether the other disk has
// been at least twice as fast for long enough.
func (p *Pacer) Compare(now time.Time, own time.Duration, node engine.NodeID, other time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.faster, func(_ engine.NodeID, s streak) bool { return now.Sub(s.last) > gapMax })
	if other > own/2 {
		delete(p.faster, node)
		return false
	}
	s, ok := p.faster[node]
	if !ok {
		s.first = now
	}
	if p.faster == nil {
		p.faster = map[engine.NodeID]streak{}
	}
	p.faster[node] = streak{s.first, now}
	return now.Sub(s.first) >= lasting
}

// IsSlow reports whether a sync time of this node is slow. One that is not ends all streaks.
func (p *Pacer) IsSlow(own, slowFrom time.Duration) bool {
	if own >= slowFrom {
		return true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	clear(p.faster)
	return false
}

// Begin reports whether a handover may begin now. If so, End must follow.
func (p *Pacer) Begin(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.underWay == atOnce || now.Before(p.resumeAt) {
		return false
	}
	p.underWay++
	return true
}

// End records the outcome of a handover.
func (p *Pacer) End(now time.Time, succeeded bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.underWay--
	switch {
	case succeeded:
		p.pause = 0
	case !now.Before(p.resumeAt): // handovers that fail together count once
		p.pause = min(max(2*p.pause, pauseMin), pauseMax)
		p.resumeAt = now.Add(p.pause)
	}
}

package streamnet

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// A firewall that restarts costs all connections once, and needs no operator. One that keeps forgetting them stops
// writes for seconds each time, while every replica looks fit in between.

const (
	// lossesApart is the least time between two losses. One fault brings several verdicts, at both ends.
	lossesApart = 10 * time.Second
	// Connections keep dying if there were lossesMin losses within lossesWithin, the last one within forgiveAfter.
	lossesMin    = 3
	lossesWithin = 10 * time.Minute
)

// losses has the times at which connections were given up as dead. It reads no clock, and is safe for concurrent use.
type losses struct {
	mu    sync.Mutex
	times map[engine.NodeID][]time.Time // up to lossesMin, the oldest first
}

func (l *losses) note(node engine.NodeID, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.times, func(_ engine.NodeID, t []time.Time) bool { return now.Sub(t[len(t)-1]) > lossesWithin })
	if t := l.times[node]; len(t) == 0 || now.Sub(t[len(t)-1]) >= lossesApart {
		l.times[node] = append(t[max(0, len(t)+1-lossesMin):], now)
	}
}

func (l *losses) frequent(now time.Time) (nodes []engine.NodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for node, t := range l.times {
		if last := t[len(t)-1]; len(t) == lossesMin && last.Sub(t[0]) <= lossesWithin && now.Sub(last) <= forgiveAfter {
			nodes = append(nodes, node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// DyingLinks returns the nodes whose connections with this one keep dying: three times within ten minutes, and
// once in the last minute.
func (s *Net) DyingLinks() []engine.NodeID { return s.losses.frequent(time.Now()) }

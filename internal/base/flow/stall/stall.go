// Package stall tells work that hangs from work that is only slow. With a fixed limit, slow hardware would start the
// same work again and again. A Meter is for the writes of a disk, and a Timeout for long tasks. Neither has a lock.
package stall

import (
	"slices"
	"time"
)

const (
	// headroom is how many times longer than usual a write may take.
	headroom = 4
	// writeMax is the longest that a write to a working disk takes.
	writeMax = 10 * time.Second
)

// A Meter has the durations of the latest writes. The zero value stands for a fast disk.
type Meter struct {
	took [3]time.Duration // newest first
}

// Observe records a write that has ended.
func (m *Meter) Observe(took time.Duration) {
	m.took = [3]time.Duration{took, m.took[0], m.took[1]}
}

// usual is the median, so a single hang does not change it.
func (m *Meter) usual() time.Duration {
	sorted := m.took
	slices.Sort(sorted[:])
	return min(sorted[1], writeMax)
}

// Shortest returns the duration of the fastest of the latest writes.
func (m *Meter) Shortest() time.Duration { return slices.Min(m.took[:]) }

// Expected returns how long the next write should take. It rises after two slow writes, and falls after one fast write.
func (m *Meter) Expected() time.Duration { return min(m.usual(), m.took[0]) }

// Limit returns the age at which a write counts as hanging. On a fast disk, that is "least".
func (m *Meter) Limit(least time.Duration) time.Duration { return max(least, headroom*m.usual()) }

package world

import (
	"sync"
	"time"
)

// Clock is a computer's time of day. Its zero value is right. Timers do not follow it: the bubble
// has only one clock for those.
type Clock struct {
	mu    sync.Mutex
	wrong time.Duration // at the moment "since"
	drift float64
	since time.Time
}

// Now returns what the clock shows.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	wrong := c.wrong
	if c.drift != 0 {
		wrong += time.Duration(c.drift * float64(time.Since(c.since)))
	}
	return time.Now().Add(wrong)
}

// Set makes the clock jump, so that it is wrong by so much. From then on it gains the share
// "drift" of the time that passes.
func (c *Clock) Set(wrong time.Duration, drift float64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wrong, c.drift, c.since = wrong, drift, time.Now()
}

package world

import (
	"slices"
	"sync"
	"time"
)

// Clock is a computer's time of day. Its zero value is right. Timers do not follow it: the bubble
// has only one clock for those.
type Clock struct {
	mu           sync.Mutex
	errors       []*clockError
	wasDisturbed bool
}

type clockError struct {
	jump  time.Duration
	drift float64
	since time.Time
}

// Now returns what the clock shows.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	for _, e := range c.errors {
		now = now.Add(e.jump + time.Duration(e.drift*float64(time.Since(e.since))))
	}
	return now
}

// WasDisturbed reports whether Disturb was ever called.
func (c *Clock) WasDisturbed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.wasDisturbed
}

// Disturb makes the clock jump, and from then on gain the share "drift" of the time that passes.
// The result takes both back, and leaves other disturbances.
func (c *Clock) Disturb(jump time.Duration, drift float64) (undo func()) {
	e := &clockError{jump, drift, time.Now()}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.errors, c.wasDisturbed = append(c.errors, e), true
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.errors = slices.DeleteFunc(c.errors, func(other *clockError) bool { return other == e })
	}
}

// Package notify has a signal that wakes any number of goroutines when something has
// changed, and the other small ways to wait: for a callback, for a time, and for a goroutine.
package notify

import "sync"

// Signal wakes all waiting goroutines at once. It is a channel that Raise closes and replaces.
type Signal struct {
	mu sync.Mutex
	c  chan struct{}
}

// New returns a signal that has not been raised.
func New() *Signal { return &Signal{c: make(chan struct{})} }

// Wait returns a channel that the next Raise closes.
func (s *Signal) Wait() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.c
}

// Raise wakes all waiting goroutines.
func (s *Signal) Raise() {
	s.mu.Lock()
	close(s.c)
	s.c = make(chan struct{})
	s.mu.Unlock()
}

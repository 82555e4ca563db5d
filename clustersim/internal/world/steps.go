package world

import (
	"sync"
	"time"
)

// Steps knows when faults were in force and the operator was busy. The cluster cannot be blamed
// for advice that one of them has made wrong.
type Steps struct {
	mu      sync.Mutex
	running int
	ended   time.Time // the last one
}

// Begin notes a step, which lasts until the result is called.
func (s *Steps) Begin() (end func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.running--
		s.ended = time.Now()
	}
}

// Alone reports whether the caller's step has been the only one since a moment.
func (s *Steps) Alone(since time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.running == 1 && s.ended.Before(since)
}

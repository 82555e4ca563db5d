// Package recent keeps the least of recent durations. Of the times that replies took, that is the
// time without queues, and it follows a network or disk that changes.
package recent

import "time"

// Least is the least of the recent samples: of at least Window, and at most twice as many. But it forgets all
// earlier samples when a few in a row are many times as long. Such samples come slowly, and no queue of the
// sender explains them.
type Least struct {
	previous, present time.Duration
	n                 int // samples in the present window
	long              int // samples in a row that were over jumpFactor times the least
}

// Window is the number of samples that Least is sure to remember.
const Window = 64

const jumpFactor, jumpSamples = 8, 3

// Add records a sample.
func (s *Least) Add(d time.Duration) {
	if s.long++; d <= jumpFactor*s.Get() || s.n == 0 {
		s.long = 0
	}
	if s.long == jumpSamples {
		*s = Least{}
	}
	if s.n == Window {
		s.previous, s.n = s.present, 0
	}
	if s.n++; s.n == 1 || d < s.present {
		s.present = d
	}
}

// Get returns 0 before the first sample.
func (s *Least) Get() time.Duration {
	if s.previous == 0 {
		return s.present
	}
	return min(s.previous, s.present)
}

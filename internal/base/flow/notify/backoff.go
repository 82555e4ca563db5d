package notify

import "time"

// Backoff gives the pauses of a retry loop. The first is Min, and each further one is twice as long, up to Max.
type Backoff struct {
	Min, Max time.Duration
	last     time.Duration
}

// Next returns the pause after another failure.
func (b *Backoff) Next() time.Duration {
	if b.last == 0 {
		b.last = b.Min
	} else {
		b.last = min(2*b.last, b.Max)
	}
	return b.last
}

// Reset makes the next pause the first.
func (b *Backoff) Reset() { b.last = 0 }

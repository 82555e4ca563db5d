package stall

import (
	"context"
	"time"
)

// doublingsMax limits a Timeout to 16 times its first length.
const doublingsMax = 4

// A Timeout limits the attempts at a task, one after the other. The zero value is ready.
type Timeout struct{ doublings int }

// Begin is like context.WithTimeout. The timeout doubles for each earlier attempt that has used up its own, until one ends
// within "first". Call "end" once, when the attempt has ended.
func (t *Timeout) Begin(ctx context.Context, first time.Duration) (_ context.Context, end func()) {
	began, limit := time.Now(), first<<t.doublings
	ctx, cancel := context.WithTimeout(ctx, limit)
	return ctx, func() {
		cancel()
		switch took := time.Since(began); {
		case took >= limit-limit/10: // another node gives up a little before its caller's deadline
			t.doublings = min(t.doublings+1, doublingsMax)
		case took < first:
			t.doublings = 0
		}
	}
}

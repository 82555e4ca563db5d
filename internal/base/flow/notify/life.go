package notify

import (
	"context"
	"time"
)

// SleepWhile is Sleep for a call of something that can be closed: it also returns false if life ends first.
func SleepWhile(ctx, life context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
	case <-life.Done():
	}
	return false
}

package router

import (
	"context"
	"sync/atomic"
	"time"
)

// WithDefaultTimeout adds a timeout to a context that has no deadline.
func WithDefaultTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, d)
}

type leaderWaitKey struct{}

// WithLeaderWait returns a context whose requests add to "total" the nanoseconds that they wait for a leader.
func WithLeaderWait(ctx context.Context, total *atomic.Int64) context.Context {
	return context.WithValue(ctx, leaderWaitKey{}, total)
}

// noteLeaderWait adds a wait to the total of WithLeaderWait, if ctx has one.
func noteLeaderWait(ctx context.Context, since time.Time) {
	if total, ok := ctx.Value(leaderWaitKey{}).(*atomic.Int64); ok {
		total.Add(int64(time.Since(since)))
	}
}

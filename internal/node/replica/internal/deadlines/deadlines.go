// Package deadlines divides the time that a request has left among its steps.
package deadlines

import (
	"context"
	"time"
)

// WithinHalf limits a duration to half of the time that ctx has left, so that the caller still gets a response.
func WithinHalf(ctx context.Context, d time.Duration) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(d, time.Until(deadline)/2)
	}
	return d
}

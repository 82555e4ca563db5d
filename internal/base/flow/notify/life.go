package notify

import (
	"context"
	"sync"
	"time"
)

// SleepWhile waits for the given time in a call of something that can be closed. It returns false if ctx or life ends first.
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

// Go runs work in a goroutine. The function "stop" ends the work's context, and waits until it has returned.
func Go(ctx context.Context, work func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { work(ctx) })
	return func() { cancel(); running.Wait() }
}

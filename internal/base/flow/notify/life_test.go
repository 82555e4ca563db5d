package notify

import (
	"context"
	"testing"
	"time"
)

func TestSleepWhileEndsWithEitherContext(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if SleepWhile(ended, t.Context(), time.Hour) || SleepWhile(t.Context(), ended, time.Hour) {
		t.Error("an ended context was ignored")
	}
	if !SleepWhile(t.Context(), t.Context(), 0) {
		t.Error("a sleep that nothing has ended returns false")
	}
}

func TestStopWaitsForTheWork(t *testing.T) {
	returned := false
	stop := Go(t.Context(), func(ctx context.Context) { <-ctx.Done(); returned = true })
	if stop(); !returned {
		t.Error("stop has returned before the work")
	}
}

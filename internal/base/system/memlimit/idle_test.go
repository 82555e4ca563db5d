package memlimit

import (
	"testing"
	"time"
)

func TestOnlyAnIdleProcessReleasesItsMemory(t *testing.T) {
	var w idleWatch
	var ever int64
	now := time.Now()
	for _, step := range []struct {
		what                      string
		after                     time.Duration
		allocates, held, resident int64
		releases                  bool
	}{
		{"the first look", 0, 0, 100, 200, false},
		{"under load", 4 * time.Second, 50, 100, 200, false},
		{"a short lull", time.Second, 0, 100, 200, false},
		{"idle", 3 * time.Second, 1, 100, 200, true},
		{"while it collects", time.Second, 0, 100, 200, false},
		{"with little to gain", time.Minute, 10, 100, 110, false},
		{"with little to gain for its size", time.Minute, 10, 8000, 8500, false},
	} {
		now, ever = now.Add(step.after), ever+step.allocates*mib
		u := usage{held: step.held * mib, resident: step.resident * mib, everAllocated: ever}
		if got := w.shouldRelease(now, u); got != step.releases {
			t.Errorf("%s: %v", step.what, got)
		}
	}
}

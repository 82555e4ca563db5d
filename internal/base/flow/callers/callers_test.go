package callers

import (
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestAwait(t *testing.T) {
	for _, c := range []struct {
		name    string
		arrived func(check int) int // check counts from 1
		checks  int
	}{
		{"all are there", func(int) int { return 10 }, 1},
		{"none comes", func(int) int { return 0 }, idleBeforeFirst},
		{"some never come", func(int) int { return 9 }, idleAfterFirst},
		{"they come slowly", func(check int) int { return 1 + check/50 }, 450},
		{"they take too long", func(check int) int { time.Sleep(waitMax * 2 / 5); return check }, 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				checks := 0
				Await(10, func() int { checks++; return c.arrived(checks) })
				if checks != c.checks {
					t.Errorf("Await has checked %d times, want %d", checks, c.checks)
				}
			})
		})
	}
}

package callers

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAwait(t *testing.T) {
	for _, c := range []struct {
		name    string
		arrived func(look int) int // look counts from 1
		looks   int
	}{
		{"all are there", func(int) int { return 10 }, 1},
		{"none comes", func(int) int { return 0 }, idleBeforeFirst},
		{"some never come", func(int) int { return 9 }, idleAfterFirst},
		{"they come slowly", func(look int) int { return 1 + look/50 }, 450},
		{"they take too long", func(look int) int { time.Sleep(waitMax * 2 / 5); return look }, 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				looks := 0
				Await(10, func() int { looks++; return c.arrived(looks) })
				if looks != c.looks {
					t.Errorf("Await has looked %d times, want %d", looks, c.looks)
				}
			})
		})
	}
}

package suspender

import (
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestReplicaIsBusyFromItsFirstCommandInAShortage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h history
		for i, step := range []struct {
			number uint64
			want   time.Duration
		}{{7, 0}, {7, 0}, {8, time.Second}, {8, 2 * time.Second}} {
			if got := h.busyFor(step.number); got != step.want {
				t.Errorf("check %d: busy for %s, want %s", i, got, step.want)
			}
			time.Sleep(time.Second)
		}
	})
}

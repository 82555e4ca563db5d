package stall

import (
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestLimitFollowsLastingSlowness(t *testing.T) {
	const s = time.Second
	var m Meter
	for i, step := range []struct{ took, limit, expected time.Duration }{
		{time.Hour, 2 * s, 0}, {0, 2 * s, 0}, {0, 2 * s, 0},
		{3 * s, 2 * s, 0}, {3 * s, 12 * s, 3 * s},
		{time.Hour, 12 * s, 3 * s}, {time.Hour, 40 * s, 10 * s},
		{0, 40 * s, 0}, {0, 2 * s, 0},
	} {
		m.Observe(step.took)
		if limit, expected := m.Limit(2*s), m.Expected(); limit != step.limit || expected != step.expected {
			t.Errorf("write %d: the limit is %v and %v is expected; want %+v", i, limit, expected, step)
		}
	}
}

func TestTimeoutDoublesUntilItSuffices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var timeout Timeout
		for i, minutes := range []struct{ needs, gets time.Duration }{{3, 1}, {3, 2}, {3, 4}, {99, 4}, {99, 8}, {99, 16}, {0, 16}, {0, 1}} {
			ctx, end := timeout.Begin(t.Context(), time.Minute)
			if deadline, _ := ctx.Deadline(); time.Until(deadline) != minutes.gets*time.Minute {
				t.Errorf("attempt %d gets %v", i, time.Until(deadline))
			}
			time.Sleep(min(minutes.needs, minutes.gets) * time.Minute)
			end()
		}
	})
}

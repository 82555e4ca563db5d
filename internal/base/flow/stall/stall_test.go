package stall

import (
	"testing"
	"time"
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

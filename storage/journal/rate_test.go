package journal

import (
	"testing"
	"time"
)

func TestSegmentsFollowTheRate(t *testing.T) {
	const m = 1 << 20
	c := Config{SegmentFirst: 96 << 10, SegmentBytes: 64 * m}
	for _, x := range []struct {
		name                 string
		kept, filled, writes uint64
		took                 time.Duration
		want                 uint64
	}{
		{"light", 64 * m, 4 * m, 1000, time.Minute, 4 * m},
		{"lone and fast", 64 * m, 4 * m, 1000, time.Second, 4 * m},
		{"busy", 64 * m, 4 * m, 100, time.Second, 8 * m},
		{"steady", 64 * m, 32 * m, 100, 7 * time.Second, 32 * m},
		{"quiet again", 64 * m, 64 * m, 100, time.Hour, 4 * m},
		{"long", 1024 * m, 4 * m, 1000, time.Minute, 64 * m},
	} {
		if got := max(c.sizeAfter(x.kept, 0, false), sizeForRate(x.filled, x.took, x.writes)); got != x.want {
			t.Errorf("%s: the next segment has %d bytes", x.name, got)
		}
	}
}

package replica

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/node/health"
)

func TestWhoWaitsForAStalledReplica(t *testing.T) {
	for _, c := range []struct {
		name                                      string
		lasted                                    time.Duration
		stays, capturesOrLoads, diskHangs, leaves bool
	}{
		{name: "a capture, and the wait has no other place", stays: true, capturesOrLoads: true},
		{name: "a capture, and the wait can move", capturesOrLoads: true, leaves: true},
		{name: "a capture on a disk that hangs", stays: true, capturesOrLoads: true, diskHangs: true, leaves: true},
		{name: "a capture without end", lasted: health.CaptureMax, stays: true, capturesOrLoads: true, leaves: true},
		{name: "any other cause", stays: true, leaves: true},
	} {
		s := standstill{excused: isExcused(c.lasted, c.capturesOrLoads, c.diskHangs)}
		if s.refuses(c.stays) != c.leaves {
			t.Errorf("%s: the wait leaves: %t", c.name, !c.leaves)
		}
	}
}

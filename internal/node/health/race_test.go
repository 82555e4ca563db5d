package health

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

func TestRace(t *testing.T) {
	const ms, never = time.Millisecond, time.Hour
	for name, c := range map[string]struct{ followerNeeds, outrunsAt time.Duration }{
		"the follower is quick":       {10 * ms, 1000 * ms},
		"it needs a while":            {2100 * ms, 4500 * ms},
		"it was away for a minute":    {time.Minute, time.Minute + headStartMax},
		"it does not finish the call": {2 * never, never},
	} {
		var r Race
		call := Call{Began: time.Now(), Through: 7}
		lasted := 500 * ms
		for ; lasted < never; lasted += 250 * ms {
			s := &service.ReplicaStatus{Node: "b", Applied: 6} // it may make smaller batches
			if lasted >= c.followerNeeds {
				s.Applied = 7
			}
			if r.Observe(call, call.Began.Add(lasted), s); r.Outruns(call, call.Began.Add(lasted), "b") {
				break
			}
		}
		if lasted != c.outrunsAt {
			t.Errorf("%s: it outruns the leader after %v, want %v", name, lasted, c.outrunsAt)
		}
		next := Call{Began: call.Began.Add(never), Through: 8}
		if r.Outruns(next, next.Began.Add(never), "b") {
			t.Errorf("%s: it outruns the leader in a call that was not observed", name)
		}
	}
}

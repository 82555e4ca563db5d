package health

import (
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A Call is one call into a machine.
type Call struct {
	Began time.Time
	// Through is the position that a replica has applied when it has the same work behind it.
	Through engine.Position
}

// A Race compares a leader whose machine is in a long call with the other replicas.
//
// That a follower is not slow at this moment says little. It gets the same commands a little later, so it may not have
// begun them, or it may have finished a moment before the leader does. If the leadership went to it, it would move on at
// the next long call, and each move costs the callers their answers. So a follower must have done the same work, and in
// half of the time. The zero value is ready for use.
type Race struct {
	call Call
	// needed is how long the call had lasted when a replica was first seen past it. Rare observations
	// can only make a replica seem slower than it is.
	needed map[engine.NodeID]time.Duration
}

// headStartMax is how long a replica must have been past a call, however long it has needed itself. The leader's machine may hang.
const headStartMax = 10 * time.Second

// Observe takes a replica's status, which was read at or before the time "now".
func (r *Race) Observe(c Call, now time.Time, s *service.ReplicaStatus) {
	if r.call != c {
		*r = Race{call: c, needed: map[engine.NodeID]time.Duration{}}
	}
	if _, seen := r.needed[s.Node]; !seen && s.Applied >= c.Through {
		r.needed[s.Node] = now.Sub(c.Began)
	}
}

// Outruns reports whether a replica is clearly faster than the leader, whose machine is still in the call.
func (r *Race) Outruns(c Call, now time.Time, id engine.NodeID) bool {
	needed, past := r.needed[id]
	return r.call == c && past && now.Sub(c.Began) >= needed+min(needed, headStartMax)
}

package vsrengine

import (
	"math"

	"github.com/diarchy/diarchy/framework/engine"
)

// A replica's loop must never block. If a fault blocks the loop, the other groups of the node
// continue. The node also continues to send heartbeats, which all its groups share. So the other
// nodes might not notice the fault. Therefore the hub (hub.go) watches the loops. This costs a group
// almost nothing, because the loop only counts its iterations.

// checkLoop checks whether the loop hangs. It hangs if it is still in the same iteration as at the
// previous call, or if the replica was already stopping at the previous call. Then checkLoop makes
// the other replicas stop resting with this one (rest.go), so that they notice its silence. It does
// so at each call, because the message to them may get lost. Only the hub calls checkLoop, every
// sweepTicks.
func (e *replica) checkLoop() {
	was, now := e.seenTurns, e.turns.Load()
	if e.HasStopped() {
		now = stoppingTurn
	}
	if e.seenTurns = now; now != was || now%2 == 0 {
		return
	}
	for _, m := range e.membership().Members {
		if m.ID != e.conf.Self {
			e.endRestOf(m.ID)
		}
	}
	if !e.hangs.Swap(true) {
		go e.refuseWhileHanging() // in its own goroutine, because the loop may hang with the lock of the inbox
	}
}

// stoppingTurn is the value of seenTurns for a replica that has begun to stop.
const stoppingTurn = math.MaxUint64

func (e *replica) membership() engine.Membership {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.status.Membership
}

// refuseWhileHanging refuses commands and reads, so that the node forwards them to the next
// leader. When the loop continues, it accepts them again if the replica still leads.
func (e *replica) refuseWhileHanging() {
	e.log.Warn("this replica hangs; the others continue without it. If that lasts, restart the node")
	why := engine.ErrNotLeader.Because("%s", hangWarning)
	resume := func() {
		e.hangs.Store(false)
		e.refusal = why
		e.refreshStatus()
	}
	s := e.Status()
	e.NotifyChanged(&s)
	e.Inbox.Refuse(why)
	e.Reads.Refuse(why)
	if !e.enqueue(resume) { // the replica has stopped meanwhile
		e.Inbox.Refuse(e.WhyStopped())
		e.Reads.Refuse(e.WhyStopped())
	}
}

const hangWarning = "this replica hangs: if that lasts, restart its node"

// addHang changes the status of a replica whose loop hangs, because the loop cannot do so.
func (e *replica) addHang(s *engine.Status) {
	if !e.hangs.Load() || s.Role == engine.RoleStopped {
		return
	}
	s.Warning = hangWarning
	if s.Role == engine.RoleLeader {
		s.Role, s.Leader, s.Peers = engine.RoleFollower, "", nil
	}
}

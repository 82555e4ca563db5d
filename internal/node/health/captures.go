package health

import (
	"cmp"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/donor"
)

// A machine executes no command while it captures its state. On a follower nobody need wait for that, because
// the engine goes on storing and voting. So followers capture first, and a leader borrows the state from one of them
// if that has taken long.

const (
	// LongCapture is the time from which a leader spares its clients a capture.
	LongCapture = 200 * time.Millisecond
	// CaptureMax is the time after which a capture counts as a slow call, on a follower too.
	CaptureMax = 10 * time.Minute
)

// A Need is a state that a leader needs.
type Need struct {
	// After is the oldest position that will do. Now is the leader's own, which is not older.
	After, Now engine.Position
	// InHaste leaves out the followers whose machines are late: the leader's own capture is likely to be quicker.
	InHaste bool
}

// MayLend reports whether a judged replica is likely to deliver a state that its leader can take for its own.
func MayLend(r *service.ReplicaStatus, leader *Report, n Need) bool {
	if r.Node == leader.Status.Node || r.Machine.SnapshotFailure != nil || !donor.VouchesFor(&r.Machine, &leader.Status.Machine) {
		return false
	}
	if f := leader.Followers[r.Node]; r.Condition == service.Behind { // if its log is, it may be waiting for this very snapshot
		return !n.InHaste && r.Machine.State == "running" && f.CatchUp <= CatchUpMax && !f.New && r.Era.Number == leader.Status.Era.Number
	}
	return r.Condition == service.Fit || r.Condition == service.DiskSlow || r.Condition == service.Capturing
}

// Lenders returns the replicas that a leader should ask for a state, the best first.
func Lenders(replicas []service.ReplicaStatus, leader *Report, n Need) (ids []engine.NodeID) {
	work := func(r *service.ReplicaStatus) int {
		switch {
		case r.Snapshot >= n.After:
			return 0
		case r.Condition == service.Capturing && n.After < n.Now: // its present capture may be new enough
			return 1
		case r.Condition == service.Fit:
			return 2
		}
		return 3
	}
	able := slices.DeleteFunc(slices.Clone(replicas), func(r service.ReplicaStatus) bool { return !MayLend(&r, leader, n) })
	slices.SortStableFunc(able, func(a, b service.ReplicaStatus) int {
		return cmp.Or(cmp.Compare(work(&a), work(&b)), cmp.Compare(b.Applied, a.Applied))
	})
	for i := range able {
		ids = append(ids, able[i].Node)
	}
	return ids
}

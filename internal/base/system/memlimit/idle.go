package memlimit

import "time"

// After a burst, Go keeps about twice the live heap, and an idle process allocates too little to start a collection.
const (
	// A process is idle if it has allocated less than idleBytesPerSec during idleFor.
	idleFor, idleBytesPerSec = 3 * time.Second, 1 << 20
	// spareMin is the least memory that is worth a collection.
	spareMin = 16 << 20
)

// An idleWatch decides when a process returns its garbage and its free pages to the system.
type idleWatch struct {
	since       time.Time
	allocatedAt int64 // usage.everAllocated at that time
}

// shouldRelease is true at most once in idleFor. A collection takes time in proportion to the heap, and so must gain a part of it.
func (w *idleWatch) shouldRelease(now time.Time, u usage) bool {
	lasted, allocated := now.Sub(w.since), u.everAllocated-w.allocatedAt
	if lasted < idleFor {
		return false
	}
	isFirst := w.since.IsZero()
	*w = idleWatch{now, u.everAllocated}
	isIdle := !isFirst && float64(allocated) < idleBytesPerSec*lasted.Seconds()
	return isIdle && u.resident-u.held-u.unused > max(spareMin, u.held/8)
}

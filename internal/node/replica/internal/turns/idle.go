package turns

import "time"

// NoteUse records a read or a commit on the node. It is no method, because Neighbours is public.
func NoteUse(n *Neighbours) { n.noteUse(n.now()) }

func (n *Neighbours) noteUse(now time.Duration) {
	if now-time.Duration(n.usedAt.Load()) > time.Millisecond { // a store for each read would make processors wait for each other
		n.usedAt.Store(int64(now))
	}
}

// IsIdle reports whether no group of the node has lately had a read or a commit, or waits for a commit.
func IsIdle(n *Neighbours) bool {
	return n.inFlight.Load() == 0 && n.now()-time.Duration(n.usedAt.Load()) > busyWithin
}

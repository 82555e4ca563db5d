package replica

import "time"

// On a follower, usually nobody waits for the results of commands. So its applier collects
// commands for gatherFor, and then lets the machine execute them together. Otherwise each batch
// that the leader commits, up to thousands a second, would wake the applier, and also the
// machine's process if the machine is a plugin.
const (
	gatherFor      = 10 * time.Millisecond
	gatherBytesMax = 1 << 20 // the pause ends when the waiting entries have this many bytes
	// manyEntries is the size of an announcement that ends the pause. So many entries are worth waking the applier.
	// The follower often has time for them, because it learns of a commit with the next batch, and then waits for its disk.
	manyEntries = 128
)

// gather pauses until gatherFor has passed since the machine got its last batch. The pause
// ends early if a goroutine waits for a command or for the progress of this replica. There is
// no pause while clients read from this replica, so that they see new states sooner.
func (a *applier) gather() {
	if a.machine == nil || a.pending.waiting() > 0 {
		return
	}
	rest := gatherFor - time.Since(a.executedAt)
	if rest <= 0 || a.queried.Swap(false) || !a.ring.startGathering() || a.isAwaited() {
		return
	}
	timer := time.NewTimer(rest)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-a.ring.wake:
	case <-a.ctx.Done():
	}
}

func (s *shared) isAwaited() bool {
	return s.pending.waiting() > 0 || s.progress.isAwaited() || s.events.IsAwaited() || s.calls.IsAwaited()
}

// startGathering begins a time in which new entries do not wake the applier (see
// ring.announce). It returns false if the applier has other work, or many entries already.
func (r *ring) startGathering() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.gathering = !r.behind && len(r.jobs) == 0 && r.mayGather()
	return r.gathering
}

// mayGather reports whether the waiting entries are few enough to wait longer. The caller holds mu.
func (r *ring) mayGather() bool { return !r.large && r.bytes < min(gatherBytesMax, r.max/4) }

// endGathering wakes the applier if it gathers entries.
func (r *ring) endGathering() {
	r.mu.Lock()
	gathering := r.gathering
	r.gathering = false
	r.mu.Unlock()
	if gathering {
		r.notify()
	}
}

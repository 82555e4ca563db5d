package replica

import "time"

// On a follower, usually nobody waits for the results of commands. So its applier collects
// commands for gatherFor, and then lets the machine execute them together. Otherwise each batch
// that the leader commits, up to thousands a second, would wake the applier, and also the
// machine's process if the machine is a plugin.
const gatherFor = 10 * time.Millisecond

// gather pauses until gatherFor has passed since the machine got its last batch. The pause
// ends early if a goroutine waits for a command or for the progress of this replica. There is
// no pause while clients read from this replica, so that they see new states sooner.
func (a *applier) gather() {
	if a.machine == nil || a.pending.Len() > 0 {
		return
	}
	rest := gatherFor - time.Since(a.executedAt)
	if rest <= 0 || a.queried.Swap(false) || !a.queue.StartGathering() || a.isAwaited() {
		return
	}
	timer := time.NewTimer(rest)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-a.queue.Wake():
	case <-a.ctx.Done():
	}
}

func (s *shared) isAwaited() bool {
	return s.pending.Len() > 0 || s.progress.IsAwaited() || s.events.IsAwaited() || s.calls.IsAwaited()
}

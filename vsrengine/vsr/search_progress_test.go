package vsr_test

import (
	"slices"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The final check of a run: once the faults have ended, the group makes progress.

const (
	finalTime        = 1 << 40    // marks the command of the final check
	finalLearner     = vsr.ID(26) // the member that the final check adds; it has no host
	progressTimeouts = 100        // each goal must be reached within so many view change timeouts
	movesMax         = 1 << 20    // more than any run has, unless messages answer one another without end
)

// checkProgress requires that a command is committed, that every member applies it, and that a membership
// change succeeds. With everyVoter, each voter must also be able to take over and to make that change.
// It returns false if the group is excused, because it has lost its majority.
func (w *world) checkProgress(everyVoter bool) bool {
	w.note("the faults end")
	w.heal(move{})
	command := func() int {
		return slices.IndexFunc(w.checks.history, func(h vsr.Header) bool { return h.Time == finalTime })
	}
	propose := func() {
		if id := w.primary(); id != 0 {
			w.propose(id, finalTime)
		}
	}
	if !w.reach("a command is committed", propose, func() bool { return command() >= 0 }) ||
		!w.reach("every member applies it", func() {}, func() bool { return w.allApplied(vsr.Op(command() + 1)) }) {
		return w.failed()
	}
	primary := w.hosts[w.primary()].status
	for id := range w.ids {
		if !everyVoter || id == primary.ID || primary.Members.Role(id) != vsr.Voter || w.isLost(id) {
			continue
		}
		c := w.fork() // a change by one primary could repair the state of the next
		tookOver := func() bool { return c.primary() == id || c.hosts[id].status.Role != vsr.Voter }
		if c.reach(letter(id)+" takes over", func() { c.transfer(id) }, tookOver) {
			c.checkChange()
		}
		if c.failed() {
			*w = *c
			return true
		}
	}
	return w.checkChange() || w.failed()
}

func (w *world) checkChange() bool {
	return w.reach("a membership change succeeds", func() { w.change(finalLearner, vsr.Learner) }, func() bool {
		id := w.primary()
		return id != 0 && w.hosts[id].status.Members.Role(finalLearner) != 0
	})
}

// reach follows the fair schedule, and repeats a request before every tick, until a goal holds.
func (w *world) reach(goal string, request func(), holds func() bool) bool {
	if w.tracing {
		w.note("wait until %s", goal)
	}
	for tick := 0; w.drain(); tick++ {
		if holds() {
			return true
		}
		if request(); w.drain() && holds() {
			return true
		}
		if tick >= 4*w.cfg.ViewChangeTicks && w.hasLostMajority() {
			return false
		}
		if tick == progressTimeouts*w.cfg.ViewChangeTicks {
			w.props().fail("progress", "%d ticks are not enough until %s", tick, goal)
			return false
		}
		w.play(move{action: doTick})
	}
	return false
}

// drain follows the fair schedule until the group is quiet. It returns false if a check has failed.
func (w *world) drain() bool {
	for m, busy := w.pendingMove(); busy && !w.failed(); m, busy = w.pendingMove() {
		w.play(m)
	}
	return !w.failed()
}

// allApplied reports whether there is a primary, and all its members have applied an op. A wiped replica
// need not, unless it is a learner and has not halted.
func (w *world) allApplied(op vsr.Op) bool {
	primary := w.primary()
	if primary == 0 {
		return false
	}
	for id := range w.ids {
		n, role := w.hosts[id], w.hosts[primary].status.Members.Role(id)
		exempt := role == 0 || n.wiped && (role == vsr.Voter || n.status.Phase == vsr.Halted)
		if !exempt && n.applied < op {
			return false
		}
	}
	return true
}

// isLost reports whether a replica has lost data, and has not got it back.
func (w *world) isLost(id vsr.ID) bool {
	if id > hostsMax || w.hosts[id] == nil || w.hosts[id].core == nil {
		return true
	}
	n := w.hosts[id]
	st := &n.status
	return n.wiped && st.Role != vsr.Voter || st.Damaged || st.Phase == vsr.Recovering || st.Phase == vsr.RecoveringHead || st.Phase == vsr.Halted
}

// hasLostMajority reports whether half of the voters or more are lost. Progress is then not promised
// (D21), but safety is still checked. While only lost replicas know of a new epoch, the old one counts too.
func (w *world) hasLostMajority() bool {
	return w.lacksMajority(w.newestMembers(true)) || w.lacksMajority(w.newestMembers(false))
}

// newestMembers returns the membership of the highest epoch that a replica knows.
func (w *world) newestMembers(alsoLost bool) (newest vsr.Membership) {
	for id := range w.ids {
		if m := w.hosts[id].status.Members; m.Voters() > 0 && m.Epoch >= newest.Epoch && (alsoLost || !w.isLost(id)) {
			newest = m
		}
	}
	return newest
}

func (w *world) lacksMajority(members vsr.Membership) bool {
	healthy := 0
	for _, m := range members.Members {
		if m.Role == vsr.Voter && !w.isLost(m.ID) {
			healthy++
		}
	}
	return healthy < vsr.Quorum(members.Voters())
}

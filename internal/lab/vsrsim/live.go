package vsrsim

import (
	"fmt"
	"math"
	"strings"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The second phase of a run: some replicas have no more faults, and must make progress. The
// rest stays broken for good. In this file, "the core" means the replicas without faults, not
// the protocol core.

// liveTicks returns the time within which the core must make progress. It grows with
// the history, because a replica without a log may have to fetch each entry with a
// request of its own.
func (w *world) liveTicks() uint64 {
	if w.quorumLost {
		return uint64(200 + 10*w.o.ViewChange)
	}
	return uint64(4000 + 100*w.o.ViewChange + 8*len(w.check.history))
}

// live runs the core until it has answered new commands and reads, and all its members
// have the same state. It fails if that takes too long.
func (w *world) live() {
	w.heal()
	begin, until := w.now, w.now+w.ticks(w.liveTicks())
	acked, answered := w.counts.Acked, w.counts.Answered
	w.o.Reads = max(w.o.Reads, 0.1)
	var target, furthest vsr.Op
	for w.failure == nil && w.now < until {
		w.run(math.MaxInt, min(until, w.now+w.ticks(10)))
		w.now = max(w.now, min(until, w.now+1))
		if target == 0 && w.counts.Acked > acked+2 && w.counts.Answered > answered {
			target = vsr.Op(len(w.check.history))
			w.clientsStopped = true
		}
		if sum := w.appliedInCore(); target != 0 && sum > furthest {
			furthest = sum // a replica that lags far behind gets more time while it makes progress
			until = max(until, w.now+w.ticks(w.liveTicks()/4))
		}
		if target != 0 && w.failure == nil && w.converged() {
			w.counts.LiveTicks += (w.now - begin) / microticks
			return
		}
	}
	if w.failure != nil {
		return
	}
	if w.quorumLost {
		w.checkReportedLoss()
		return
	}
	if why := w.reasonStuck(); why != "" {
		w.counts.Excused++
		return
	}
	w.fail("stuck", fmt.Sprintf("the core makes no progress: %d commands and %d reads answered since it was healed\n%s",
		w.counts.Acked-acked, w.counts.Answered-answered, w.describe()))
}

// checkReportedLoss checks the replicas that have restarted without a log: each must report
// that the group's data is lost.
func (w *world) checkReportedLoss() {
	m := w.newest()
	for _, n := range w.nodes {
		if m.Role(n.id) != vsr.Voter || !n.up || n.where.Phase != vsr.Recovering || !w.core[n.index] {
			continue
		}
		if s := n.r.Status().Trouble; !strings.Contains(s, "group recover") {
			w.fail("silent", fmt.Sprintf("replica %d restarted without its log, like too many others, but reports %q\n%s", n.id, s, w.describe()))
		}
	}
}

// appliedInCore returns the sum of the ops applied by the core's members.
func (w *world) appliedInCore() (sum vsr.Op) {
	for _, n := range w.nodes {
		if w.core[n.index] {
			sum += n.machine.op
		}
	}
	return sum
}

// heal chooses the core and restarts it. The other nodes are down or isolated. Some of
// the isolated nodes can still either send or receive.
func (w *world) heal() {
	d := w.dLive
	w.chooseCore()
	w.healing = true
	w.pending = nil
	t := &w.network
	t.cut = [nodesMax]uint64{}
	for _, n := range w.nodes {
		if w.core[n.index] || n.gone {
			continue
		}
		w.counts.LeftOut++
		w.note(Event{Kind: Left, Replica: n.id})
		if n.up && d.pick(2) == 0 {
			w.stop(n, 0)
		}
		t.silence(n.index, len(w.nodes), d.pick(2) == 0, d)
	}
	w.note(Event{Kind: Healed})
	for _, n := range w.nodes {
		if !w.core[n.index] {
			continue
		}
		if !n.up {
			w.start(n)
		}
		if n.up {
			w.resume(n)
			w.freeDisk(n)
		}
	}
}

// chooseCore leaves out at most as many voters as the group can lose. It leaves out
// none while two configurations are active, because the newer configuration may have to
// be committed again.
func (w *world) chooseCore() {
	d, m := w.dLive, w.newest()
	for _, n := range w.nodes {
		w.core[n.index] = !n.gone
	}
	if !w.isEstablished(m) || len(w.pending) > 0 || d.pick(4) == 0 {
		return
	}
	for range len(m.Members) {
		n := w.nodes[d.pick(len(w.nodes))]
		if n.gone || !w.core[n.index] || d.pick(2) == 0 {
			continue
		}
		outside := func(_ *vsr.Membership, x *node) bool {
			return w.isLost(x) || !w.core[x.index] || x.up && x.r.Status().Damaged // a node with damaged data cannot prove that it never had an entry
		}
		if m.Role(n.id) == vsr.Voter && (!w.canLoseAnother(n, outside) || !w.canWipe(n)) {
			continue
		}
		w.core[n.index] = false
	}
}

// converged reports whether every member in the core is up to date.
func (w *world) converged() bool {
	m := w.newest()
	for _, n := range w.nodes {
		if !w.core[n.index] || m.Role(n.id) == 0 {
			continue
		}
		if !n.up || int(n.machine.op) != len(w.check.history) || n.where.Phase != vsr.Normal {
			return false
		}
		for _, r := range n.pendingReads {
			if r.local {
				return false // every read at a backup gets a result
			}
		}
	}
	return true
}

// reasonStuck returns a reason why the core cannot make progress, even if the protocol
// is correct. It returns "" if there is no such reason.
func (w *world) reasonStuck() string {
	m := w.newest()
	able, voters, blind, empty, damaged := 0, m.Voters(), 0, 0, 0
	for _, n := range w.nodes {
		if m.Role(n.id) != vsr.Voter || !w.core[n.index] || !n.up {
			continue
		}
		able++
		if n.r.Status().Damaged {
			damaged++
		}
		switch n.where.Phase {
		case vsr.RecoveringHead:
			blind++
		case vsr.Recovering:
			empty++
		}
	}
	switch {
	case able <= voters/2:
		return "the core is no quorum of the newest configuration"
	case damaged > (voters-1)/2 && able-damaged < voters-voters/2:
		return "more than f journals are damaged: missing entries can be neither fetched nor denied (D21)"
	case able-blind <= voters/2:
		return "too many voters have an uncertain head"
	case w.o.Memory && able-empty <= voters/2 && empty > (voters-1)/2:
		return "too many memory-mode voters have lost their log"
	}
	return ""
}

func (w *world) describe() string {
	var b strings.Builder
	m := w.newest()
	fmt.Fprintf(&b, "newest configuration: epoch %d, op %d, %v; history up to %d, acknowledged up to %d\n", m.Epoch, m.Op, m.Members, len(w.check.history), w.check.ackedOp)
	for _, n := range w.nodes {
		fmt.Fprintf(&b, "%3d ", n.id)
		switch {
		case n.gone:
			b.WriteString("gone\n")
			continue
		case !w.core[n.index]:
			b.WriteString("left out: ")
		}
		if !n.up {
			b.WriteString("down\n")
			continue
		}
		s := n.r.Status()
		fmt.Fprintf(&b, "%s view %s log_view %s primary %d serving %v head %d commit %d applied %d first %d snapshot %d damaged %v | machine %d, %d writes wait, %d damaged records | epoch %d op %d %v %s\n",
			s.Phase, s.View, s.LogView, s.Primary, s.Serving, s.Head, s.Commit, s.Applied, s.First, s.Snapshot, s.Damaged,
			n.machine.op, len(n.disk.queue), n.disk.damaged, s.Members.Epoch, s.Members.Op, s.Members.Members, s.Trouble)
	}
	return b.String()
}

package vsrsim

import (
	"fmt"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// wipe destroys a voter's disk. The node counts as gone from then on, and the operator replaces it.
func (w *world) wipe() {
	n := w.nodes[w.dOps.pick(len(w.nodes))]
	if !w.isVoter(n) || len(w.nodes) >= nodesMax-2 || !w.canWipe(n) {
		return
	}
	w.counts.Wiped++
	w.note(Event{Kind: Wiped, Replica: n.id})
	w.shutDown(n)
	if w.dReturn.chance(w.o.Return) {
		w.startWiped(n)
	}
}

// startWiped starts a wiped node as a joiner under its old ID. If it had joined the group before, it
// gets the StartView of that time again.
func (w *world) startWiped(n *node) {
	w.counts.Returned++
	n.wipedRecord, n.disk.record = n.disk.record, vsr.Joiner(n.id, nodeName(n.id))
	w.check.replicas[n.index] = replicaHistory{wiped: true}
	w.start(n)
	if old := n.firstStartView; old != nil {
		w.counts.ReturnedLate++
		w.network.ids++
		w.schedule(w.node(old.From), n, old, w.network.ids, w.delay(), true)
	}
}

// checkWipedVoter checks that a replica does not use the vote that it had before its disk was wiped (D15).
func (w *world) checkWipedVoter(n *node) {
	if old := n.wipedRecord; old != nil && old.Members.Role(n.id) == vsr.Voter && n.where.Role == vsr.Voter && n.where.View.Epoch() >= old.Members.Epoch {
		w.fail("wiped", fmt.Sprintf("replica %d is a voter in view %s, although it lost the disk with which it voted in view %s", n.id, n.where.View, old.View))
	}
}

package vsrsim

import (
	"fmt"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// runOperator does at random what an operator might do. It transfers the role of primary,
// changes the membership, or erases the disk of a node, which must then be replaced (D15).
func (w *world) runOperator() {
	o, d := &w.o, w.dOps
	switch x := d.unit() * (o.Members + o.Wipe + o.Transfer); {
	case x < o.Wipe:
		w.wipe()
	case x < o.Wipe+o.Transfer:
		w.transfer()
	default:
		w.change()
	}
}

func (w *world) transfer() {
	p := w.leader(w.dOps)
	if p == nil {
		return
	}
	to := vsr.ID(1 + w.dOps.pick(len(w.nodes)))
	if p.r.Transfer(to) == nil {
		w.counts.Transfers++
		w.note(Event{Kind: Handed, Replica: p.id, Peer: to})
	}
	w.perform(p)
}

func (w *world) shutDown(n *node) {
	if n.up {
		w.stop(n, 0)
	}
	n.gone = true
	n.disk = disk{record: n.disk.record}
}

// change requests one membership change from a primary. Replacing a lost node comes
// first; otherwise the change is random.
func (w *world) change() {
	w.removeRetired()
	p := w.leader(w.dOps)
	if p == nil {
		return
	}
	st := p.r.Status()
	m := &st.Members
	id, role := w.nextChange(m, p)
	if m.Role(id) == vsr.Voter && role == 0 && w.dDemote.chance(w.o.Demote) {
		role = vsr.Learner
	}
	if id == 0 || !w.canChange(m, id, role) {
		return
	}
	if p.r.Change(id, role, nodeName(id), m.Lineage) == nil {
		w.note(Event{Kind: Changed, Replica: p.id, Peer: id, Op: vsr.Op(role)})
		w.pending = append(w.pending, m.With(id, role, nodeName(id)))
		w.countChange(m.Role(id), role, id == p.id, w.node(id).gone)
	}
	w.perform(p)
}

func nodeName(id vsr.ID) string { return fmt.Sprintf("node-%d", id) }

// countChange counts an accepted change. The parameter "self" tells whether the change
// concerns the primary itself.
func (w *world) countChange(from, to vsr.Role, self, gone bool) {
	c := &w.counts
	c.Changes++
	switch {
	case to == vsr.Voter:
		c.Promotions++
	case from == vsr.Voter && to == vsr.Learner:
		c.Demotions++
		if self {
			c.SelfDemotions++
		}
	case from == vsr.Voter:
		c.Removals++
		if self {
			c.SelfRemovals++
		}
		if gone {
			c.Replaced++
		}
	}
}

// canChange reports whether the fault model allows a change. In the next configuration,
// a majority of the voters must still have their data, and no voter may have a damaged
// disk.
func (w *world) canChange(m *vsr.Membership, id vsr.ID, role vsr.Role) bool {
	n := w.node(id)
	if role == vsr.Learner && m.Role(id) == 0 {
		return true
	}
	if role == vsr.Voter && w.isLost(n) && !w.o.Memory {
		return false
	}
	if m.Role(id) == vsr.Learner && role == 0 {
		return true
	}
	next := m.With(id, role, "")
	lost, damaged := 0, false
	for _, x := range w.nodes {
		if next.Role(x.id) == vsr.Voter && w.isLost(x) {
			lost++
			damaged = damaged || x.disk.isDamaged()
		}
	}
	return lost <= (next.Voters()-1)/2 && !damaged
}

// nextChange returns a useful change: a replica and its new role (0 removes the replica). If it
// finds no change, the returned ID is 0.
func (w *world) nextChange(m *vsr.Membership, p *node) (vsr.ID, vsr.Role) {
	d := w.dOps
	var learner, gone vsr.ID
	for _, x := range m.Members {
		if w.node(x.ID).gone {
			gone = x.ID
		} else if x.Role == vsr.Learner {
			learner = x.ID
		}
	}
	voters := m.Voters()
	if gone != 0 {
		switch {
		case m.Role(gone) == vsr.Learner || voters > w.o.Voters || voters == vsr.VotersMax:
			return gone, 0
		case learner != 0:
			return learner, vsr.Voter
		}
		return w.newcomer(m), vsr.Learner
	}
	switch d.pick(4) {
	case 0:
		if len(m.Members) < 9 {
			return w.newcomer(m), vsr.Learner
		}
	case 1:
		if voters < vsr.VotersMax {
			return learner, vsr.Voter
		}
	case 2:
		if voters > 2 && d.pick(2) == 0 {
			return p.id, 0
		}
	}
	out := m.Members[d.pick(len(m.Members))]
	if out.Role == vsr.Voter && voters <= max(1, min(3, w.o.Voters-1)) {
		return learner, vsr.Voter
	}
	return out.ID, 0
}

// newcomer returns a node that has an empty disk and waits to join. It creates a node only
// if none is waiting.
func (w *world) newcomer(m *vsr.Membership) vsr.ID {
	for _, n := range w.nodes {
		if n.isWaiting() && !n.gone && n.up && m.Role(n.id) == 0 {
			return n.id
		}
	}
	if len(w.nodes) >= nodesMax {
		return 0
	}
	id := vsr.ID(len(w.nodes) + 1)
	n := w.addNode(vsr.Joiner(id, nodeName(id)))
	w.start(n)
	return n.id
}

// isWaiting reports whether a node has never been added to the group.
func (n *node) isWaiting() bool { return n.disk.record.Members.Voters() == 0 }

// removeRetired shuts down nodes that know of their removal. Sometimes it leaves such a
// node running, as an operator might.
func (w *world) removeRetired() {
	m := w.newest()
	for _, n := range w.nodes {
		if n.gone || m.Role(n.id) != 0 || !n.up || n.where.Phase != vsr.Retired || n.isWaiting() || w.dOps.pick(3) > 0 {
			continue
		}
		w.shutDown(n)
	}
}

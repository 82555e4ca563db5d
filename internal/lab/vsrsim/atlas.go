package vsrsim

import "github.com/diarchy/diarchy/vsrengine/vsr"

// This file keeps the random faults within the fault model (D21): in every active
// configuration at most a minority of the voters is lost, and if a voter's copy of an
// entry that may be committed is damaged, another voter has an intact copy.

// isLost reports whether a node's log may lack entries. Either the node's disk was
// wiped or damaged, or the node is in memory mode and has not recovered since its last
// start.
func (w *world) isLost(n *node) bool {
	return n.gone || n.disk.isDamaged() || w.o.Memory && !n.hasLog
}

// activeConfigs returns the configurations that may still decide something. These are
// the newest configuration and the requested ones. The previous configuration is
// included until every voter of the newest configuration has entered the newest epoch.
func (w *world) activeConfigs() []vsr.Membership {
	from := len(w.configs) - 1
	m := &w.configs[from]
	for from > 0 && !w.isEstablished(m) {
		from--
		if w.configs[from].Epoch < m.Epoch {
			break
		}
	}
	out := append([]vsr.Membership(nil), w.configs[from:]...)
	return append(out, w.pending...)
}

// isEstablished reports whether every existing voter of a configuration has entered the
// configuration's epoch or a later one.
func (w *world) isEstablished(m *vsr.Membership) bool {
	for _, n := range w.nodes {
		if m.Role(n.id) == vsr.Voter && !n.gone && n.disk.record.View.Epoch() < m.Epoch {
			return false
		}
	}
	return true
}

// dropFinishedChanges drops requested changes that were committed or can no longer be
// committed.
func (w *world) dropFinishedChanges() {
	m := w.newest()
	kept := w.pending[:0]
	for _, p := range w.pending {
		if p.Epoch > m.Epoch {
			kept = append(kept, p)
		}
	}
	w.pending = kept
}

// configCommitted learns a configuration from its committed entry.
func (w *world) configCommitted(e *vsr.Entry) {
	m, err := vsr.DecodeMembership(e)
	if err != nil {
		w.fail("content", "a committed configuration cannot be decoded")
		return
	}
	if e.Kind == vsr.KindLearners {
		m.First = w.newest().First
	}
	w.learn(&m)
}

// canLoseAnother reports whether the group survives the loss of a node in addition to
// the nodes that the given function counts as lost.
func (w *world) canLoseAnother(n *node, lost func(*vsr.Membership, *node) bool) bool {
	for _, m := range w.activeConfigs() {
		if m.Role(n.id) != vsr.Voter {
			continue
		}
		count := 1
		for _, x := range w.nodes {
			if x != n && m.Role(x.id) == vsr.Voter && lost(&m, x) {
				count++
			}
		}
		if count > (m.Voters()-1)/2 {
			return false
		}
	}
	return true
}

func (w *world) canLose(n *node) bool {
	return w.canLoseAnother(n, func(_ *vsr.Membership, x *node) bool { return w.isLost(x) })
}

// isVoter reports whether a node is a voter in an active configuration.
func (w *world) isVoter(n *node) bool {
	for _, m := range w.activeConfigs() {
		if m.Role(n.id) == vsr.Voter {
			return true
		}
	}
	return false
}

func (w *world) canDamage(n *node, r *journalRecord) bool {
	if n.gone || w.o.Memory {
		return false
	}
	if !w.isVoter(n) {
		return true
	}
	return w.canLose(n) && w.hasCopyElsewhere(n, nil, r.entry.Op, r.entry.Checksum)
}

// hasCopyElsewhere reports whether an entry, or a snapshot with it, exists on another
// voter that is not lost. Such a copy must exist in every active configuration in which
// n is a voter. An entry needs no copy if a different entry was committed under the
// same op number. The parameter "without" is a node whose copies do not count, or nil.
func (w *world) hasCopyElsewhere(n, without *node, op vsr.Op, sum vsr.Checksum) bool {
	committed := int(op) <= len(w.check.history)
	if committed && w.check.history[op-1] != sum {
		return true
	}
	for _, m := range w.activeConfigs() {
		if m.Role(n.id) != vsr.Voter {
			continue
		}
		found := false
		for _, x := range w.nodes {
			if x == n || x == without || m.Role(x.id) != vsr.Voter || w.isLost(x) {
				continue
			}
			found = found || x.disk.copyOf(op, sum) || committed && x.hasSnapshotOf(op)
		}
		if !found {
			return false
		}
	}
	return true
}

// hasSnapshotOf reports whether the node has a readable snapshot that contains an op.
func (n *node) hasSnapshotOf(op vsr.Op) bool {
	for i := range n.disk.snapshots {
		if s := &n.disk.snapshots[i]; !s.rotten && s.meta.Header.Op >= op {
			return true
		}
	}
	return false
}

// canWipe reports whether a node's disk may be destroyed. The group must survive the loss of
// the node, and the disk must not hold the last good copy of data that is damaged elsewhere.
func (w *world) canWipe(n *node) bool {
	if n.gone || !w.canLose(n) {
		return false
	}
	for _, x := range w.nodes {
		if x == n || !x.disk.isDamaged() {
			continue
		}
		for i := range x.disk.journal {
			r := &x.disk.journal[i]
			if r.rot != intact && !w.hasCopyElsewhere(x, n, r.entry.Op, r.entry.Checksum) {
				return false
			}
		}
		if x.disk.damaged == 0 { // every record is intact, so a snapshot is damaged or lost
			return false
		}
	}
	return true
}

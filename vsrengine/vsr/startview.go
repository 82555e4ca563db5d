package vsr

// A StartView tells a replica with which log a view begins. A replica asks for it with GetView.

// sendStartView sends the end of the current log. An answer to a GetView also contains
// the membership, because a replica that is joining the group does not know it yet. Other
// StartViews contain the membership only if it has ever changed.
func (r *Replica) sendStartView(to ID, nonce Nonce) {
	m := Message{Kind: StartView, View: r.view, Nonce: nonce, Log: r.describeBeginning(), Commit: r.commit}
	if r.members.Op > 0 || r.members.Epoch > 0 || nonce != (Nonce{}) {
		members := r.members
		m.Members = &members
	}
	r.promise(to, m)
}

// describeBeginning returns the log description for a StartView: the end of the current log,
// without entries that may have been superseded. Such entries lie below a missing entry in
// the primary's own log.
func (r *Replica) describeBeginning() *Log {
	l := r.describeLog()
	for i := range l.Headers {
		if l.Claims[i]&Linked == 0 && r.cfg.Defect != DefectUncertainStartView {
			l.Headers[i], l.Claims[i] = Header{Op: l.Headers[i].Op}, 0
		}
	}
	return l
}

// adoptLog makes the log end with the entries that the given headers describe. It links
// these entries, which marks them as part of the log. Then it links the entries below
// them, along the chain of parents. An entry that contradicts the headers or the chain is
// dropped. Entries below a missing entry stay unlinked until a repair shows whether they
// belong to the log. Committed entries stay: the caller has checked contradictsLog.
func (r *Replica) adoptLog(headers []Header, head Op) {
	r.assert(head >= r.applied, "a log that lacks applied ops is adopted")
	r.log.cut(head)
	for op := max(r.applied+1, r.log.first); op <= r.log.head; op++ {
		r.log.at(op).linked = false
	}
	r.log.extend(head)
	r.retrackChange()
	r.firm = min(r.firm, r.applied)
	for op := min(r.executed.Op, head); op > r.applied; op-- {
		if s := r.log.at(op); s.committed && !s.linked {
			s.linked = true
			r.trackChange(&s.Header)
			r.linkDown(op)
		}
	}
	low := head + 1 - Op(len(headers))
	for op := head; op >= low && op > r.applied; op-- {
		h, s := &headers[op-low], r.log.at(op)
		switch {
		case s.linked:
			// already linked through the op above
		case h.Checksum == 0:
			continue
		case s.Checksum != h.Checksum:
			*s = slot{Entry: Entry{Header: *h}}
			r.takeSpare(s, h.Checksum)
		}
		s.linked = true
		r.trackChange(&s.Header)
		r.linkDown(op)
	}
}

// trackChange sets changeOp to the op of the given entry, if the entry is the newest membership
// change of the current epoch.
func (r *Replica) trackChange(h *Header) {
	if (h.Kind == KindConfig || h.Kind == KindLearners) && h.Op > r.changeOp && h.View.Epoch() == r.members.Epoch {
		r.changeOp = h.Op
	}
}

// retrackChange finds changeOp again after entries were dropped or unlinked. Applied changes are
// in r.members, except for a Reconfigure, which is the last op of its epoch.
func (r *Replica) retrackChange() {
	if r.cfg.Defect == DefectStaleChange && r.changeOp <= r.applied {
		return
	}
	r.changeOp = 0
	r.trackChange(&r.appliedHeader)
	for op := r.applied + 1; op <= r.log.head; op++ {
		if s := r.log.at(op); s.linked {
			r.trackChange(&s.Header)
		}
	}
}

func onStartView(r *Replica, m *Message, _ *peer) {
	if r.wantsView(m) && (!r.isJoiner() || r.admit(m)) {
		r.adoptView(m)
	}
}

// adoptView adopts the log of a view that has begun. The view and the headers become
// durable in one record before the replica acknowledges anything.
func (r *Replica) adoptView(m *Message) {
	if r.contradictsView(m) {
		r.drop(NoteDeadView)
		return
	}
	if r.phase == Retired {
		r.joinMembership(m)
	} else if r.isOutOfReach(m.Log.Head) {
		r.prepareForSnapshot(m)
	}
	if r.needsSnapshotFirst(m.Log.Head, m.From) {
		r.drop(NoteGap)
		return
	}
	r.leaveView()
	r.vc.viewBegan()
	if m.Members != nil && m.Members.newer(&r.members) {
		if m.Members.Role(r.id) == 0 {
			r.retire(*m.Members)
			return
		}
		r.adoptMembers(*m.Members)
	}
	r.view = m.View
	r.commit = max(r.commit, m.Log.Commit)
	headers := m.Log.linked()
	if r.cfg.Defect == DefectUncertainStartView {
		headers = m.Log.Headers
	}
	r.adoptLog(headers, m.Log.Head)
	r.beginHead = m.Log.Head
	r.enterNormal()
	r.backup.primaryHead = m.Log.Head
	r.advance()
	r.acknowledge()
	r.askState()
}

// prepareForSnapshot leaves a state in which this replica would refuse the snapshot that it needs before it
// can adopt a StartView. A primary installs none, and no replica installs one of a later epoch. A replica
// that can vote in the later epoch enters it through EpochAhead. Any other waits like a joiner.
func (r *Replica) prepareForSnapshot(m *Message) {
	if m.View.Epoch() == r.view.Epoch() {
		if r.phase == Normal && r.isPrimary() {
			r.enterView(m.View)
		}
		return
	}
	if role := m.Members.Role(r.id); role == Learner || role == Voter && r.phase == RecoveringHead {
		r.leaveView()
		r.phase = Retired
		r.joinMembership(m)
		r.commit = max(r.commit, m.Members.Op)
	}
}

// wantsView reports whether this replica may adopt the log of a StartView (D6, A22). In
// normal operation it must not adopt a second StartView of its view, because that would drop
// the ops that were prepared after the first one.
func (r *Replica) wantsView(m *Message) bool {
	later := m.View.Epoch() > r.view.Epoch()
	members := &r.members
	if later || r.phase == Retired {
		members = m.Members
	}
	switch {
	case r.phase == Retired && (members == nil || r.members.newer(members) || members.Role(r.id) == 0):
		r.drop(NoteNotMember)
	case later && (members == nil || members.Epoch != m.View.Epoch()):
		r.drop(NoteConflict)
	case m.From != members.Primary(m.View):
		r.drop(NoteNotPrimary)
	case r.phase == Normal && m.View <= r.view, m.View < r.view:
		r.drop(NoteEarlierView)
	case r.phase == RecoveringHead && m.Nonce != r.backup.nonce && r.cfg.Defect != DefectOldStartView:
		r.drop(NoteNonce)
	default:
		return true
	}
	return false
}

// isOutOfReach reports whether this replica must install a snapshot before it adopts a log with the
// given head. Without the snapshot, the log's ring would have to hold all ops in between.
func (r *Replica) isOutOfReach(head Op) bool { return head > r.log.head+r.aheadMax }

// needsSnapshotFirst returns true if the given head is out of reach, and then asks for a snapshot.
func (r *Replica) needsSnapshotFirst(head Op, from ID) bool {
	if !r.isOutOfReach(head) {
		return false
	}
	r.vc.installing = r.phase == ViewChange
	if r.fetch.snapshot != nil || r.now < r.backup.snapshotAskedAt+uint64(r.cfg.ResendTicks) {
		return true
	}
	r.backup.snapshotAskedAt = r.now
	r.send(from, Message{Kind: GetSnapshot, View: r.view, Op: r.applied})
	return true
}

// askView asks one replica for the StartView of a later view.
func (r *Replica) askView(to ID, v View) {
	b := &r.backup
	if b.askedView >= v && r.now < b.askedViewAt+uint64(r.cfg.ResendTicks) {
		return
	}
	if b.askedView != v || b.nonce == (Nonce{}) {
		b.askedView, b.nonce = v, r.nonce()
	}
	b.askedViewAt = r.now
	r.send(to, Message{Kind: GetView, View: r.view, Nonce: b.nonce, Target: v})
}

// askAllForView asks every voter for a StartView. It is used if this replica does not know which
// view the group is in, and therefore does not know the primary.
func (r *Replica) askAllForView() {
	if r.backup.nonce == (Nonce{}) {
		r.backup.nonce = r.nonce()
	}
	for i := range r.peers {
		if r.peers[i].Role == Voter {
			r.send(r.peers[i].ID, Message{Kind: GetView, View: r.view, Nonce: r.backup.nonce})
		}
	}
}

func onGetView(r *Replica, m *Message, p *peer) {
	earlier := m.View.Epoch() < r.view.Epoch()
	switch {
	case earlier && (p == nil || !r.started()):
		r.drop(NoteEarlierEpoch)
		r.sendEpochAhead(m.From)
	case !r.started() || !r.prim.startViewSent:
		r.drop(NoteNotPrimary)
	case m.View > r.view:
		r.drop(NoteLaterView)
	case p == nil:
		r.drop(NoteNotMember)
		r.sendEpochAhead(m.From)
	default:
		r.sendStartView(m.From, m.Nonce)
	}
}

package vsr

// Recovery in memory mode: paper section 4.3, made safe by the stamp (D4). The stamp is the
// view in the view record, which is on disk even in memory mode. This file also handles the
// phase RecoveringHead: damage on the disk hides where the log ends, so the replica asks the
// primary (D6, D8).

// recovery is the state of a memory-mode replica that restarted without its log.
type recovery struct {
	nonce        Nonce
	since        uint64     // tick when the nonce was created, or when the transfer last made progress
	stamp        View       // the lowest view that the replica may join: before the restart it may have voted for this view
	chosen       bool       // the log to adopt is known
	answers      []*Message // answers[i] is from peers[i]
	recoveringAt []uint64   // tick when peers[i] last said that it is recovering too
}

// startRecovery starts the recovery, or restarts it with a new nonce.
func (r *Replica) startRecovery() {
	r.phase = Recovering
	r.fetch, r.backup.unanswered = fetch{}, 0
	r.changeOp, r.commit = 0, r.applied
	for op := r.log.first; op <= r.log.head; op++ {
		r.log.at(op).linked = false // entries already received are linked again if the next answer names them
	}
	recoveringAt := r.recovery.recoveringAt
	if len(recoveringAt) != len(r.peers) {
		recoveringAt = make([]uint64, len(r.peers))
	}
	r.recovery = recovery{nonce: r.nonce(), since: r.now, stamp: r.recovery.stamp, answers: make([]*Message, len(r.peers)), recoveringAt: recoveringAt}
	r.sendRecovery()
}

func (r *Replica) sendRecovery() {
	r.lastSentAt = r.now
	r.sendToVoters(Message{Kind: Recovery, View: r.recovery.stamp, Nonce: r.recovery.nonce})
}

func (r *Replica) tickRecovering() {
	rc := &r.recovery
	switch {
	case r.fetch.snapshot != nil:
		rc.since = r.now // a new nonce would discard what was received; tickFetch ends a transfer without progress
	case r.now >= rc.since+uint64(2*r.cfg.ViewChangeTicks)+r.patience(0)+2*r.answerTicks+r.jitter(uint64(r.cfg.ViewChangeTicks)):
		r.startRecovery()
	case !rc.chosen && r.now >= r.lastSentAt+uint64(r.cfg.ResendTicks):
		r.sendRecovery()
	case rc.chosen && r.now >= r.backup.askedAt+r.entriesWait():
		r.askMissing()
	}
	r.tickFetch()
}

// onRecovery answers a member that restarted without its log. The message names the view in
// the member's view record. The member may have voted for that view, so it can join no lower
// one. If that view is above this replica's view, the group must move to that view or a
// higher one, in which another member is the primary (D4). A joiner asks too, in both modes: see join.go.
func onRecovery(r *Replica, m *Message, p *peer) {
	switch {
	case p == nil || r.role != Voter:
		r.drop(NoteNotMember)
		r.sendEpochAhead(m.From)
		return
	case m.View > r.view:
		r.drop(NoteLaterView)
		r.suspectForRecovery(m)
		return
	}
	answer := Message{Kind: RecoveryResponse, View: r.view, Nonce: m.Nonce}
	if r.isPrimary() {
		if !r.started() {
			return
		}
		answer.Log = r.describeBeginning()
		answer.Commit = r.commit
		p.firm = 0 // it no longer holds what it has acknowledged
		if p.farBehind = true; !r.isPinned(p) {
			p.pin = pin{on: true, after: r.snapshotOp()}
		}
	}
	members := r.members
	answer.Members = &members
	r.promise(m.From, answer)
}

// suspectForRecovery asks for a view that the recovering replica may join but does not
// lead.
func (r *Replica) suspectForRecovery(m *Message) {
	if m.View.Epoch() != r.view.Epoch() {
		return
	}
	t := m.View
	if r.members.Primary(t) == m.From {
		t++
	}
	b := &r.backup
	if b.suspecting && b.target >= t {
		r.enterTargetView()
		return
	}
	b.suspecting, b.target, b.targetAt = true, t, r.now
	r.suspect()
}

// onRecoveryOfOther remembers that a peer is recovering too. If too many members are
// recovering, too few are left to answer them, and Status reports that.
func onRecoveryOfOther(r *Replica, m *Message, p *peer) {
	r.drop(NotePhase)
	for i := range r.peers {
		if p == &r.peers[i] && i < len(r.recovery.recoveringAt) {
			r.recovery.recoveringAt[i] = r.now
		}
	}
}

func onRecoveryResponse(r *Replica, m *Message, p *peer) {
	rc := &r.recovery
	if m.Nonce != rc.nonce || rc.chosen {
		r.drop(NoteNonce)
		return
	}
	if m.Members.Epoch > r.members.Epoch {
		r.drop(NoteLaterEpoch)
		r.recoverWithMembers(*m.Members)
		return
	}
	if p == nil || p.Role != Voter || m.View.Epoch() < r.members.Epoch {
		r.drop(NoteTooFew)
		return
	}
	for i := range r.peers {
		if p == &r.peers[i] {
			rc.answers[i] = m
		}
	}
	r.chooseRecovery()
}

// chooseRecovery adopts the log of the primary of the highest view among the answers.
// The answers must come from so many voters that every view change quorum contains at
// least one of them.
func (r *Replica) chooseRecovery() {
	n := 0
	var best View
	for _, a := range r.recovery.answers {
		if a != nil {
			n++
			best = max(best, a.View)
		}
	}
	lead := r.members.Primary(best)
	if r.cfg.Defect == DefectSelfRecovery && n >= meetQuorum(len(r.voters)) && lead == r.id {
		r.recoverAlone(best)
		return
	}
	if n < meetQuorum(len(r.voters)) || best < r.recovery.stamp && r.cfg.Defect != DefectAmnesia || lead == r.id {
		return
	}
	for _, a := range r.recovery.answers {
		if a == nil || a.View != best || a.Log == nil || a.From != lead || r.needsSnapshotFirst(a.Log.Head, lead) {
			continue
		}
		if r.cfg.Defect != DefectRecoveryBehindSnapshot && r.contradictsView(a) {
			r.drop(NoteDeadView)
			return
		}
		rc := &r.recovery
		rc.chosen, rc.since = true, r.now
		r.view, r.logView = best, best
		r.commit = max(r.commit, a.Commit, a.Log.Commit)
		r.adoptLog(a.Log.linked(), a.Log.Head)
		r.beginHead = a.Log.Head
		r.tryFinishRecovery()
		return
	}
}

// recoverFromSnapshot continues the recovery after a snapshot was installed. If no log is chosen yet,
// it asks again: the answers so far may be older than the snapshot, whose members may differ too.
func (r *Replica) recoverFromSnapshot() {
	if !r.recovery.chosen && r.cfg.Defect != DefectRecoveryBehindSnapshot {
		r.startRecovery()
		return
	}
	r.recovery.since, r.backup.unanswered = r.now, 0
	r.tryFinishRecovery()
}

// tryFinishRecovery ends the recovery once this replica has the whole log. Until then the
// replica stays silent, because it may have acknowledged a missing entry before the
// restart.
func (r *Replica) tryFinishRecovery() {
	if !r.recovery.chosen {
		return
	}
	if r.contiguous() < r.log.head {
		r.askMissing()
		return
	}
	r.leaveView()
	r.enterNormal()
	if r.phase == Normal {
		r.advance()
		r.acknowledge()
	}
}

// askMissing asks the primary first. If a snapshot is needed, it should come from there, because
// its sender keeps the log after it.
func (r *Replica) askMissing() {
	if r.fetch.snapshot != nil {
		return
	}
	b, to := &r.backup, ID(0)
	if b.unanswered < 2 {
		to = r.primary()
	}
	b.askedAt = r.now
	b.unanswered++
	for op := r.firstMissing(); op <= r.log.head; op++ {
		if r.askByChecksum(op, to) {
			return
		}
	}
}

// recoverWithMembers restarts the recovery in a later configuration.
func (r *Replica) recoverWithMembers(m Membership) {
	if m.Role(r.id) == 0 {
		r.retire(m)
		return
	}
	r.adoptMembers(m)
	r.startRecovery()
}

// tickRecoveringHead repeats the request for a StartView message. Only this message says
// where the log ends.
func (r *Replica) tickRecoveringHead() {
	if r.now >= r.lastSentAt+uint64(r.cfg.ResendTicks) {
		r.lastSentAt = r.now
		r.askAllForView()
	}
}

// trouble describes why the replica makes no progress.
func (r *Replica) trouble() string {
	if r.contradicted || r.disputed != 0 && r.phase < Retired {
		return r.disputeText()
	}
	switch r.phase {
	case RecoveringHead:
		return "the end of the log is damaged: waiting for a primary of this view or a later one to say where it ends; if a quorum is in this state, recover the group"
	case Recovering:
		lost := 1
		for i, at := range r.recovery.recoveringAt {
			if i < len(r.peers) && r.peers[i].Role == Voter && at != 0 && r.now < at+uint64(2*r.cfg.ViewChangeTicks) {
				lost++
			}
		}
		if len(r.voters) == 2 {
			return "restarted empty in a group of two: if this replica was the primary, save the other replica's state (group snapshot save --stale) and restore it into a new group"
		}
		if len(r.voters)-lost < meetQuorum(len(r.voters)) {
			return "too many memory-mode replicas have restarted at once, so their data is lost. If a replica is still running, save its state (group snapshot save --stale) and restore it into a new group; otherwise use group recover"
		}
		if len(r.voters)-lost <= len(r.voters)/2 {
			return "restarted empty, as half of the voters have: if the primary was among them, save a running replica's state (group snapshot save --stale) and restore it into a new group"
		}
		return "restarted empty: asking the others for the log"
	case ViewChange:
		if r.precedesRecovery(r.logView) {
			return "the group is being recovered: waiting until every voter on the new list has been recovered and answers"
		}
	case Retired:
		if r.admission.startView != nil {
			return "not in the group yet: waiting for a majority of its voters to confirm their primary; check that this node reaches them"
		}
		if r.role != 0 {
			return "not in the group yet: waiting for the first message from its primary"
		}
		return "removed from the group"
	case Halted:
		if r.isJoiner() { // this replica has no membership yet, but the group already counts it as a voter
			return "its disk is new or was wiped, but its group still counts it as a voter: " + useNewID
		}
		return "the disk is older than what this replica has acknowledged: treat it as wiped"
	}
	if r.cannotStore() {
		return "the disk is full: nothing more is stored or acknowledged here until there is room"
	}
	if r.prim.lostQuorum {
		return "the primary is out of contact with a quorum"
	}
	return ""
}

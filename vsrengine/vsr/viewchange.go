package vsr

import "slices"

// View changes: paper section 4.2, with D5. A StartViewChange is a pre-vote and
// promises nothing. A DoViewChange is the vote: its sender never acts in an earlier
// view again.

// viewChange is the state of a replica in the phase ViewChange.
type viewChange struct {
	log          *Log   // sent in this view's DoViewChange; never changes within the view
	since        uint64 // tick when this replica entered the view, or when the candidate last made progress
	timeoutTicks uint64 // time after which this replica suspects the candidate
	failedViews  uint   // consecutive views that did not begin

	contiguous  Op // the op in the candidate's last Progress
	headRequest headerRequest
	installing  bool // this candidate may install a snapshot (D9)
	forfeits    int
	declined    bool    // this replica has already given one view up because its disk is full
	handOver    Message // repeated while this view lasts
}

// viewBegan resets the counters of failed views.
func (vc *viewChange) viewBegan() { vc.failedViews, vc.forfeits, vc.declined = 0, 0, false }

// headerRequest asks the voters for the header of the last op of the new view's log.
type headerRequest struct {
	op    Op
	sum   Checksum // 0 if unknown: then only a replica that has applied the op answers
	nonce Nonce
	got   *Header
}

// suspect asks the other voters to move to the next view. It is called on every tick
// while the suspicion lasts, and repeats the request from time to time.
func (r *Replica) suspect() {
	b := &r.backup
	switch {
	case !b.suspecting:
		b.suspecting = true
		b.targetAt = r.now
		b.target = max(r.view+1, r.highestTarget())
		if r.phase == ViewChange && r.members.Primary(b.target) == r.primary() {
			b.target++ // otherwise the target's primary would be the candidate that has just failed
		}
		if r.phase == ViewChange {
			b.target = r.skipSilentPrimaries(b.target)
		}
	case r.now >= b.targetAt+uint64(r.cfg.ViewChangeTicks):
		b.targetAt = r.now
		b.target = r.skipSilentPrimaries(max(b.target+1, r.highestTarget()))
	case r.now < b.suspicionSentAt+uint64(r.cfg.ResendTicks):
		return
	}
	b.suspicionSentAt, b.announcedTarget = r.now, max(b.announcedTarget, b.target)
	for i := range r.peers {
		if r.peers[i].Role == Voter {
			r.send(r.peers[i].ID, Message{Kind: StartViewChange, View: b.target})
		}
	}
	r.enterTargetView()
}

// withdrawSuspicion ends this replica's suspicion and tells the other voters. Otherwise the
// outdated suspicion could form a quorum with one that another backup announces later.
func (r *Replica) withdrawSuspicion() {
	b := &r.backup
	b.suspecting = false
	if b.announcedTarget > r.view {
		r.sendToVoters(Message{Kind: StartViewChange, View: r.view, Seq: 1})
	}
	b.announcedTarget = 0
}

// skipSilentPrimaries raises a target past views whose primary has been silent lately.
// Live replicas are not silent: they repeat their suspicion. A replica that hears
// nobody skips nothing. Otherwise it would always choose a view that it leads itself.
func (r *Replica) skipSilentPrimaries(t View) View {
	lively := func(p *peer) bool { return r.now <= p.heardAt+uint64(r.cfg.ViewChangeTicks) }
	alone := true
	for i := range r.peers {
		alone = alone && !lively(&r.peers[i])
	}
	for u := t; !alone && u < t+View(len(r.voters)); u++ {
		if p := r.peer(r.members.Primary(u)); p == nil || lively(p) {
			return u
		}
	}
	return t
}

func (r *Replica) highestTarget() View {
	var t View
	for i := range r.peers {
		if p := &r.peers[i]; r.suspicionCounts(p) {
			t = max(t, p.suspectTarget)
		}
	}
	return t
}

// suspicionCounts reports whether the peer's suspicion is still valid.
func (r *Replica) suspicionCounts(p *peer) bool {
	return p.Role == Voter && p.suspectTarget > r.view && r.now <= p.suspectedAt+uint64(r.cfg.ViewChangeTicks)
}

func onStartViewChange(r *Replica, m *Message, p *peer) {
	if p == nil || p.Role != Voter || r.role != Voter {
		r.drop(NoteNotMember)
		return
	}
	if m.Seq != 0 { // the sender has heard from its primary and withdraws its suspicion
		p.suspectTarget = 0
		return
	}
	if m.View <= r.view {
		r.drop(NoteEarlierView)
		r.offerStartView(m)
		return
	}
	p.suspectTarget = m.View
	p.suspectedAt = r.now
	r.enterTargetView()
}

// enterTargetView moves to the highest view that a quorum wants. A voter's target also
// counts for every lower view (D5, A54). A replica that has its own suspicion of the
// primary counts only targets that were repeated lately. Otherwise a replica that no
// longer receives messages could form a quorum with outdated targets.
func (r *Replica) enterTargetView() {
	var want [VotersMax]View
	n := 0
	if r.backup.suspecting {
		want[n] = r.backup.target
		n++
	}
	for i := range r.peers {
		if p := &r.peers[i]; r.suspicionCounts(p) && (!r.backup.suspecting || r.now <= p.suspectedAt+uint64(r.cfg.ResendTicks)+1) {
			want[n] = p.suspectTarget
			n++
		}
	}
	q := quorum(len(r.voters))
	if n < q {
		return
	}
	slices.Sort(want[:n])
	u := want[n-q]
	if r.cfg.Defect == DefectExactTargets {
		u = exactTarget(want[:n], q)
	}
	if u > r.view {
		r.enterView(u)
	}
}

// enterView leaves the current view for a higher one. It tells the other replicas once
// the view record is durable.
func (r *Replica) enterView(u View) {
	r.assert(u > r.view && r.role == Voter, "only a voter may enter a view, and only a higher one")
	r.leaveView()
	r.phase, r.view = ViewChange, u
	r.vc.log = r.describeLog()
	r.vc.since = r.now
	r.vc.timeoutTicks = uint64(r.cfg.ViewChangeTicks)<<min(r.vc.failedViews, 4) + r.jitter(uint64(r.cfg.ViewChangeTicks)/2+1)
	r.vc.failedViews++
	r.writeRecord(r.vc.log)
	if r.cfg.Defect == DefectViewVolatile || r.cfg.Defect == DefectAmnesia {
		r.unwriteRecord()
		r.persistedViewChange()
	}
}

// leaveView resets everything that belongs to the current view and phase. No other
// function resets votes.
func (r *Replica) leaveView() {
	r.holdPromise()
	r.failReads()
	for i := range r.peers {
		p := &r.peers[i]
		p.heartbeatSeq, p.agreedTo, p.log, p.firm, p.hasAnswered, p.farBehind = 0, 0, nil, 0, false, false
		if r.cfg.Defect != DefectOldAcks {
			p.acked = 0
		}
		p.answeredAt, p.resendAt, p.resends, p.preparedSeq, p.answerSize = r.now, r.now, 0, 0, answerSize{}
		p.roundTrip.seq, p.entries = 0, train{}
	}
	r.prim, r.rest = primary{stalledSince: r.now}, rest{}
	r.vc = viewChange{failedViews: r.vc.failedViews, forfeits: r.vc.forfeits, declined: r.vc.declined}
	r.backup.suspecting, r.backup.target = false, 0
	r.backup.askedView, r.backup.nonce = 0, Nonce{}
	r.backup.primaryHead, r.backup.ackedOp, r.backup.ackedFirm, r.backup.unanswered = 0, 0, 0, 0
	r.lastSentAt = r.now
}

// describeLog describes the end of this replica's log: every op that may be
// uncommitted, and the op before those (D1, D8).
func (r *Replica) describeLog() *Log {
	l := &Log{LogView: r.logView, Head: r.log.head, Begin: r.beginHead, First: r.log.first, Applied: r.applied, Commit: r.commit, Snapshot: r.snapshotOp(),
		Intact: !r.journalDamaged || r.cfg.Defect == DefectNackDamaged}
	l.Contiguous = r.contiguous()
	low := max(l.Head-min(l.Head, Op(r.cfg.PipelineMax)), 1, l.Snapshot)
	for op := low; op <= l.Head; op++ {
		h, claim := r.claim(op)
		l.Headers = append(l.Headers, h)
		l.Claims = append(l.Claims, claim)
	}
	return l
}

func (r *Replica) claim(op Op) (Header, Claim) {
	s := r.log.find(op)
	if h := r.header(op); h != nil && (s == nil || s.Checksum != h.Checksum) {
		return *h, Linked // an applied op whose slot is gone or holds a superseded entry
	}
	if s == nil || s.Checksum == 0 {
		return Header{Op: op}, 0
	}
	var c Claim
	if s.linked {
		c |= Linked
	}
	if s.usable() {
		c |= Present
	}
	return s.Header, c
}

// contiguous returns the highest op up to which no entry is missing. It checks only the ops
// after the last applied one.
func (r *Replica) contiguous() Op {
	op := r.applied
	for op < r.log.head {
		s := r.log.find(op + 1)
		if s == nil || !s.linked || !s.usable() {
			break
		}
		op++
	}
	return op
}

func (r *Replica) persistedViewChange() {
	if r.recordTicket > r.durable && !r.volatileView() {
		return
	}
	r.sendViewChange()
	r.tryBeginView()
}

func (r *Replica) volatileView() bool {
	return r.cfg.Defect == DefectViewVolatile || r.cfg.Defect == DefectAmnesia
}

// sendViewChange sends the DoViewChange to the new primary and a Notice to all other replicas,
// including the members of the previous epoch. A Notice proves that a quorum wanted this view (D5).
func (r *Replica) sendViewChange() {
	r.lastSentAt = r.now
	var members *Membership
	if r.members.Epoch > 0 {
		m := r.members
		members = &m
	}
	to := r.primary()
	for i := range r.peers {
		p := &r.peers[i]
		if p.ID == to {
			r.promise(p.ID, Message{Kind: DoViewChange, View: r.view, Log: r.vc.log, Members: members})
		} else {
			r.promise(p.ID, Message{Kind: Notice, View: r.view, Members: members})
		}
	}
	for _, id := range r.members.Previous {
		if id != r.id && r.peer(id) == nil {
			r.promise(id, Message{Kind: Notice, View: r.view, Members: members})
		}
	}
}

func onNotice(r *Replica, m *Message, p *peer) {
	switch {
	case m.View > r.view:
		r.followToView(m, p)
	case m.View == r.view:
		r.offerStartView(m)
	default:
		r.drop(NoteEarlierView)
		r.offerStartView(m)
	}
}

// followToView enters the higher view of the message's sender. A view of another epoch
// is entered only if the message carries that epoch's configuration, with this replica
// as a voter (D10).
func (r *Replica) followToView(m *Message, p *peer) {
	if m.View.Epoch() == r.view.Epoch() {
		if p == nil || p.Role != Voter || r.role != Voter {
			r.drop(NoteNotMember)
			return
		}
		r.enterView(m.View)
		return
	}
	if m.Members == nil || m.Members.Epoch != m.View.Epoch() || m.Members.Role(r.id) != Voter || !m.Members.named(m.From) || isRecoveryEpoch(m.Members.Epoch) {
		r.drop(NoteNotMember)
		return
	}
	r.adoptMembers(*m.Members)
	if r.cfg.Defect != DefectNewVoterNack {
		r.commit = max(r.commit, m.Members.Op)
	}
	r.enterView(m.View)
}

// offerStartView sends the current StartView to a replica that has missed it.
func (r *Replica) offerStartView(m *Message) {
	if m.View.Epoch() == r.view.Epoch() && r.started() && r.prim.startViewSent {
		r.sendStartView(m.From, Nonce{})
	}
}

func (r *Replica) tickViewChange() {
	if r.recordTicket <= r.durable && r.now >= r.lastSentAt+uint64(r.cfg.ResendTicks) {
		r.sendViewChange()
		r.tickCandidate()
	}
	if r.vc.handOver.Kind == HandOver && r.now >= r.backup.askedAt+uint64(r.cfg.ResendTicks) {
		r.backup.askedAt = r.now
		r.sendHandOver()
	}
	// The record of another view would only queue behind one that is not durable yet.
	isStoring := !r.cfg.Memory && r.recordTicket > r.durable
	if !isStoring && r.now >= r.vc.since+r.candidateTicks() {
		r.suspect()
	}
	r.tickFetch()
}

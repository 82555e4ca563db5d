package vsr

// Heartbeats are acknowledged (D19), so the primary knows whether a quorum still hears
// it. A round of heartbeats also confirms reads (D12).

func (r *Replica) tickNormal() {
	switch {
	case r.isPrimary():
		r.tickPrimary()
	case r.role == Voter:
		r.tickBackup()
	default:
		r.tickLearner()
	}
	if r.phase == Normal {
		r.reads.questions.tick(r)
		r.tickRepair()
		r.tickFetch()
	}
}

// QuietTicks returns how many of the next calls of Tick will do nothing, unless the replica
// gets other input. The caller may make these calls later, all at once, but before it passes
// any other input.
func (r *Replica) QuietTicks() int {
	if r.rest.on || !r.isIdle() || r.reads.len() > 0 {
		return 0
	}
	due := r.backup.heardAt + r.backup.suspectAfter
	if r.isPrimary() {
		due = r.prim.heartbeatAt + uint64(r.cfg.HeartbeatTicks)
		for i := range r.peers {
			if r.peers[i].acked < r.log.head {
				return 0
			}
			if r.peers[i].Role == Voter {
				due = min(due, r.peers[i].answeredAt+r.contactTicks(&r.peers[i]))
			}
		}
	}
	return int(max(due, r.now+1) - r.now - 1)
}

func (r *Replica) tickPrimary() {
	if !r.started() {
		r.handOverIfStuck()
		return
	}
	r.checkQuorumContact()
	if r.handOverIfStuck() {
		return
	}
	if r.prim.lostQuorum {
		r.suspect() // the others may be in a later view whose primary is lost: the next view change may need this replica's suspicion
		return
	}
	if r.now >= r.prim.heartbeatAt+uint64(r.cfg.HeartbeatTicks) {
		r.sendHeartbeat()
	}
	r.widenRound()
	r.resendPrepares()
	r.tickTransfer()
	r.tickProof()
	r.tickAnnouncement()
}

// checkQuorumContact pauses this primary while it has no contact with a quorum. When enough voters
// answer again, the primary continues in the same view.
func (r *Replica) checkQuorumContact() {
	n := 1
	for i := range r.peers {
		p := &r.peers[i]
		if p.Role == Voter && r.now < p.answeredAt+r.contactTicks(p) {
			n++
		}
	}
	quiet := n < quorum(len(r.voters))
	if quiet && !r.prim.lostQuorum {
		r.failReads()
	}
	if !quiet && r.prim.lostQuorum {
		r.withdrawSuspicion()
	}
	r.prim.lostQuorum = quiet
}

// sendHeartbeat tells the backups that the primary is alive, what is committed and
// where its log ends.
func (r *Replica) sendHeartbeat() {
	r.prim.heartbeatAt = r.now
	r.prim.heartbeatSeq++
	m := r.heartbeat()
	r.offerRest(&m)
	for i := range r.peers {
		p := &r.peers[i]
		p.roundTrip.sent(m.Seq, r.now)
		m.Target = View(r.toldRoundTrip(p))
		r.send(p.ID, m)
	}
	r.restIfAgreed() // onCommitOK calls this too, but no CommitOK comes if no other member is alive
}

func (r *Replica) heartbeat() Message {
	return Message{Kind: Commit, View: r.view, Op: r.log.head, Commit: r.commit, Seq: r.prim.heartbeatSeq}
}

// tellOfCommit tells the backups of a commit with the given number of commands, if it is large or ends a quiet
// time. They then execute these commands at the same time as the primary. Otherwise a large commit would delay the
// next batch, and a lone one would wait for the next heartbeat. For other commits, the messages would cost more than they save.
// A Commit without Seq is not a heartbeat, and needs no answer.
func (r *Replica) tellOfCommit(commands Position) {
	if commands == 0 {
		return
	}
	large := r.cfg.LargeCommit > 0 && commands >= Position(r.cfg.LargeCommit)
	lone := r.cfg.LoneTicks > 0 && r.now-r.prim.committedAt >= uint64(r.cfg.LoneTicks)
	if r.prim.committedAt = r.now; !large && !lone {
		return
	}
	for i := range r.peers {
		r.send(r.peers[i].ID, Message{Kind: Commit, View: r.view, Op: r.log.head, Commit: r.commit})
	}
}

func onCommit(r *Replica, m *Message, _ *peer) {
	if !r.fromPrimary(m) {
		return
	}
	if m.Target != 0 {
		r.backup.roundTrip = min(uint64(m.Target), roundTripMax)
	}
	r.heardPrimary()
	r.backup.primaryHead = max(r.backup.primaryHead, m.Op)
	r.learnCommit(m.Commit)
	if r.phase != Normal || m.Seq == 0 {
		return
	}
	answer := Message{Kind: CommitOK, View: r.view, Seq: m.Seq}
	if r.isFarBehind(m.Op) {
		answer.Op = m.Op
	}
	r.acceptRest(m, &answer)
	r.send(m.From, answer)
	if r.ack > m.Commit {
		r.acknowledge() // the primary may have missed the last PrepareOK
	}
	if r.hasMissing() {
		r.askState()
	} else {
		r.answerTicks = r.answerTicks * 7 / 8
	}
}

func onCommitOK(r *Replica, m *Message, p *peer) {
	if p == nil || m.View != r.view || !r.started() {
		r.drop(NoteEarlierView)
		return
	}
	p.answeredAt, p.hasAnswered, p.farBehind = r.now, true, m.Op != 0
	p.roundTrip.answered(m.Seq, r.now)
	if m.Seq > p.heartbeatSeq {
		r.prim.answers++
		p.heartbeatSeq, p.answer = m.Seq, r.prim.answers
		r.finishRounds()
	}
	if p.agreedTo = 0; m.Checksum != 0 {
		p.agreedTo = m.Seq
		r.restIfAgreed()
	}
	r.transferIfCaughtUp()
}

// heardPrimary ends any suspicion, and adapts the timeout to the usual time between the primary's
// messages.
func (r *Replica) heardPrimary() {
	b := &r.backup
	gap := min(r.now-b.heardAt, uint64(r.cfg.SuspectTicksMax))
	b.gapTicks = b.gapTicks - b.gapTicks/8 + gap
	b.heardAt = r.now
	r.withdrawSuspicion()
	r.vc.failedViews = 0
	b.suspectAfter = r.suspectTicks()
}

// suspectTicks returns the ticks of silence after which a backup suspects the primary:
// eight times the usual time between the primary's messages, within the configured
// bounds, or the patience if that is longer. Jitter spreads the suspicions. It counts towards
// Config.BlurTicks, so that a failed primary is not given both.
func (r *Replica) suspectTicks() uint64 {
	limit := min(max(r.backup.gapTicks, uint64(r.cfg.SuspectTicksMin)), uint64(r.cfg.SuspectTicksMax))
	patience := r.patience(r.backup.roundTrip)
	limit = max(limit, patience)
	return max(limit+r.jitter(limit/4+1), patience+uint64(r.cfg.BlurTicks))
}

func (r *Replica) tickBackup() {
	if r.now >= r.backup.heardAt+r.backup.suspectAfter {
		r.suspect()
	}
}

// Doubt tells the replica that its owner has lost contact with a member, for example
// because a connection has ended. If the member is this replica's primary, the timeout is
// shortened until the primary is heard again. If it is or becomes a candidate before it is
// heard again, this replica has no patience with it. A view change still needs a quorum of suspicions.
func (r *Replica) Doubt(id ID) {
	if p := r.peer(id); p != nil {
		p.doubted = true
	}
	if r.phase != Normal || r.role != Voter || id == r.id || id != r.primary() {
		return
	}
	r.Wake()
	b := &r.backup
	silentSince := max(b.heardAt, r.rest.ended) // silence during a rest does not count: the primary sent no heartbeats then
	b.suspectAfter = min(b.suspectAfter, silentSince-b.heardAt+max(uint64(r.cfg.SuspectTicksMin)/2, 2*uint64(r.cfg.HeartbeatTicks)+1))
}

// tickLearner asks all voters for a StartView when the primary is silent, because a
// learner cannot suspect the primary.
func (r *Replica) tickLearner() {
	if r.now < r.backup.heardAt+r.backup.suspectAfter || r.now < r.lastSentAt+uint64(r.cfg.ResendTicks) {
		return
	}
	r.lastSentAt = r.now
	r.askAllForView()
}

// resendPrepares sends the ops again that a peer has not acknowledged, beginning with the newest
// committed op. A peer that lacks earlier ops asks for them itself.
func (r *Replica) resendPrepares() {
	for i := range r.peers {
		p := &r.peers[i]
		if p.acked < r.commit && p.heartbeatSeq <= p.preparedSeq {
			p.resendAt = r.now // commits do not wait for it, and the Prepare may still be on a slow link: the heartbeat behind it has no answer yet
		}
		if p.acked >= r.log.head || !r.wantsPrepares(p) || r.now >= p.heardAt+uint64(r.cfg.SuspectTicksMax) || r.now < p.resendAt+p.roundTrip.ticks+uint64(r.cfg.ResendTicks)<<min(p.resends, 3) {
			continue
		}
		p.resendAt, p.preparedSeq = r.now, r.prim.heartbeatSeq
		p.resends++
		from := max(p.acked, r.commit-min(r.commit, 1)) + 1
		size := 0
		for op := from; op <= r.log.head && size <= r.cfg.RepairBytesMax; op++ {
			s := r.log.find(op)
			if s == nil || !s.linked || !s.usable() {
				continue
			}
			size += int(s.Size)
			r.send(p.ID, Message{Kind: Prepare, View: r.view, Op: op, Commit: r.commit, Entries: r.entry(s.Entry)})
		}
	}
}

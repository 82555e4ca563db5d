package vsr

import "slices"

// Normal operation: paper section 4.1.

// primary is the state that only a view's primary has.
type primary struct {
	startViewSent bool // the view has begun and StartView was sent
	startHead     Op   // last op of the log with which this view began: reads wait until it is committed (A43)
	heartbeatSeq  uint64
	heartbeatAt   uint64
	answers       uint64 // how many answers to heartbeats have arrived
	offered       uint64 // sequence number of the first heartbeat that offered to pause heartbeats (a rest, see rest.go); 0 if there is no offer
	offerAt       uint64 // no rest is offered before this tick
	lostQuorum    bool   // no contact with a quorum: sends no heartbeat and refuses proposals and reads (D19)
	stalledSince  uint64 // the last tick at which the log was complete or a missing entry arrived
	committedAt   uint64 // the last tick at which commands were committed
	announcement  *Notification
	transfer      transfer
	proof         proof
}

// backup is what a backup knows of its primary, and the state of its suspicion that the
// primary has failed.
type backup struct {
	heardAt         uint64
	gapTicks        uint64 // smoothed time between messages of the primary, times 8
	roundTrip       uint64 // to the primary, in ticks, as the last primary that measured it has told
	suspectAfter    uint64 // ticks of silence after which this backup suspects the primary
	primaryHead     Op     // the head of the primary's log
	ackedOp         Op     // last op acknowledged in this view
	ackedFirm       Op     // value of Replica.firm that this backup last reported in this view (see advanceFirm)
	askedAt         uint64 // tick of the last request for entries
	askedAfter      Op     // the last GetState asked for the entries after this op
	unanswered      uint64 // requests for entries since the last answer
	suspecting      bool
	announcedTarget View // highest view that this backup has asked for in a StartViewChange; 0 after it has withdrawn its suspicion
	target          View
	targetAt        uint64 // tick when this backup chose the view that it wants to begin next (target)
	suspicionSentAt uint64
	askedView       View // the view whose StartView was requested; the next two fields belong to that request
	nonce           Nonce
	askedViewAt     uint64
	snapshotAskedAt uint64 // tick of the last snapshot request that was sent because the log lags too far
}

// Propose assigns the next op to a batch. If it returns an error, the batch was not
// proposed. If it returns no error, the batch is committed once the replica puts it into
// Output.Apply. Until then a later view may still drop it.
func (r *Replica) Propose(b Batch) (Op, error) {
	if b.Kind != KindUser && b.Kind != KindControl && b.Kind != KindNoop {
		return 0, ErrChange
	}
	if len(b.Body) > r.cfg.BatchBytesMax {
		return 0, ErrTooLarge
	}
	if err := r.mayPropose(); err != nil {
		return 0, err
	}
	r.Wake()
	op := r.prepare(b)
	r.check()
	return op, nil
}

func (r *Replica) mayPropose() error {
	switch {
	case r.phase != Normal || !r.isPrimary() || r.held || r.booting || r.prim.lostQuorum || r.prim.announcement != nil:
		return ErrNotPrimary
	case !r.started(), r.cannotStore(), r.hasReconfigure(), r.prim.transfer.to != 0, r.log.head >= r.commit+Op(r.cfg.PipelineMax):
		return ErrBusy
	}
	return nil
}

// hasReconfigure reports whether the log ends with a Reconfigure of this epoch. Nothing
// is prepared after it. The log of a recovered group may hold a Reconfigure of an
// earlier epoch, which does not count (D24).
func (r *Replica) hasReconfigure() bool {
	if r.isCurrentReconfigure(&r.appliedHeader) {
		return true
	}
	s := r.log.find(r.changeOp)
	return s != nil && r.isCurrentReconfigure(&s.Header)
}

func (r *Replica) isCurrentReconfigure(h *Header) bool {
	return h.Kind == KindConfig && h.Op > r.members.Op && h.View.Epoch() == r.members.Epoch
}

// reconfigureCommitted reports whether the log ends with a Reconfigure of this epoch
// that is committed. From then on, the replicas of the next epoch may already answer
// clients.
func (r *Replica) reconfigureCommitted() bool { return r.hasReconfigure() && r.commit >= r.changeOp }

// prepare appends the next op. It starts the write and sends the op at the same time
// (D13).
func (r *Replica) prepare(b Batch) Op {
	h := Header{BodyChecksum: b.BodyChecksum, View: r.view, Op: r.log.head + 1, Time: b.Time, Count: b.Count, Size: uint32(len(b.Body)), Kind: b.Kind}
	if h.BodyChecksum == 0 {
		h.BodyChecksum = BodySum(b.Body)
	}
	parent, ok := r.sum(r.log.head)
	r.assert(ok, "the primary lacks the checksum of its head")
	h.Parent, h.First = parent, r.positionAfterHead()
	h.Checksum = h.Sum(r.cfg.Seed)
	e := Entry{h, b.Body}
	if h.Kind == KindConfig || h.Kind == KindLearners {
		r.changeOp = h.Op
	}
	r.log.extend(h.Op)
	r.store(r.log.at(h.Op), e)
	r.postponeRest()
	entries := r.entry(e)
	for i := range r.peers {
		p := &r.peers[i]
		p.resendAt, p.preparedSeq = r.now, r.prim.heartbeatSeq
		if r.wantsPrepares(p) {
			r.send(p.ID, Message{Kind: Prepare, View: r.view, Op: h.Op, Commit: r.commit, Entries: entries})
		}
	}
	r.advance()
	return h.Op
}

func (r *Replica) positionAfterHead() Position {
	if r.log.head == r.applied {
		return r.nextPosition
	}
	s := r.log.find(r.log.head)
	r.assert(s != nil && s.linked, "the primary lacks the header of its head")
	return s.Next()
}

// store puts an entry of this view's log into its slot and starts its write.
func (r *Replica) store(s *slot, e Entry) {
	*s = slot{Entry: e, linked: true, present: true, committed: s.committed}
	if !r.cfg.Memory {
		s.ticket = r.write(Write{Kind: WriteEntry, Op: e.Op, Entry: e})
	}
}

func onPrepare(r *Replica, m *Message, _ *peer) {
	if !r.fromPrimary(m) {
		return
	}
	r.heardPrimary()
	again := m.Entries[0].Op <= r.ack
	if r.accept(m.Entries[0], m.Commit) {
		r.advance()
	}
	r.learnCommit(m.Commit)
	if again || r.ack > r.backup.ackedOp {
		r.acknowledge()
	}
}

// fromPrimary reports whether the message comes from this view's primary. A message of
// a later view changes neither view nor log: the replica asks for that view's StartView
// (D6).
func (r *Replica) fromPrimary(m *Message) bool {
	switch {
	case m.View < r.view:
		r.drop(NoteEarlierView)
	case m.View > r.view:
		onLaterView(r, m, nil)
	case m.From != r.primary():
		r.drop(NoteNotPrimary)
	default:
		return true
	}
	return false
}

func onLaterView(r *Replica, m *Message, _ *peer) {
	if m.View > r.view || m.View == r.view && r.phase == ViewChange {
		r.drop(NoteLaterView)
		if r.cfg.Defect == DefectTruncateOnPrepare && r.phase == Normal && m.View > r.view {
			r.truncateAsPublished(m)
			return
		}
		r.askView(m.From, m.View)
		return
	}
	r.drop(NoteEarlierView)
}

// accept stores an entry of the primary's log, which is committed up to the given op. It
// reports whether this replica has the entry now.
func (r *Replica) accept(e Entry, commit Op) bool {
	if r.contradicts(&e.Header, commit) {
		r.drop(NoteConflict)
		return false
	}
	if e.Op <= r.applied {
		return r.refill(e)
	}
	if e.Op > r.log.head+Op(r.cfg.PipelineMax) {
		r.drop(NoteGap)
		r.backup.primaryHead = max(r.backup.primaryHead, e.Op)
		r.askState()
		return false
	}
	old := r.log.find(e.Op)
	if old != nil && old.linked && old.Checksum != e.Checksum || !r.chains(&e) || !r.decodes(&e) {
		r.drop(NoteConflict)
		return false
	}
	here := old != nil && old.Checksum == e.Checksum && old.usable()
	if !here && r.cannotStore() {
		r.drop(NoteFull)
		return false
	}
	r.log.extend(max(e.Op, r.log.head))
	s := r.log.at(e.Op)
	if here {
		s.linked = true
	} else {
		r.store(s, e)
	}
	r.trackChange(&e.Header)
	r.linkDown(e.Op)
	return true
}

// chains reports whether an entry fits the entries before and after it: each entry contains the
// checksum of the entry before it. Neighbours that may belong to another log are ignored.
func (r *Replica) chains(e *Entry) bool {
	if up := r.log.find(e.Op + 1); up != nil && up.linked && up.Parent != e.Checksum {
		return false
	}
	if e.Op == r.applied+1 {
		sum, ok := r.sum(r.applied)
		return !ok || sum == e.Parent
	}
	down := r.log.find(e.Op - 1)
	return down == nil || !down.linked || down.Checksum == e.Parent
}

// decodes reports whether an entry that changes the membership can be decoded.
func (r *Replica) decodes(e *Entry) bool {
	if e.Kind != KindConfig && e.Kind != KindLearners {
		return true
	}
	m, err := DecodeMembership(e)
	return err == nil && (e.Kind == KindConfig) == (m.Epoch == e.View.Epoch()+1)
}

// refill restores an applied entry that the journal has lost.
func (r *Replica) refill(e Entry) bool {
	s := r.log.find(e.Op)
	if s == nil || s.Checksum != e.Checksum || s.usable() {
		return s != nil && s.Checksum == e.Checksum
	}
	if r.cannotStore() {
		r.drop(NoteFull)
		return false
	}
	r.store(s, e)
	return true
}

// linkDown finds older entries that belong to this view's log, and marks them as linked. It starts
// at an op that is linked already. Each entry contains the checksum of its parent, the entry
// before it. If the stored entry has this checksum, it belongs to the log. Any other entry was
// superseded (A63).
func (r *Replica) linkDown(op Op) {
	for ; op > r.applied+1; op-- {
		s, below := r.log.at(op), r.log.find(op-1)
		if below == nil || below.linked || below.committed && below.Checksum != s.Parent {
			return
		}
		if below.Checksum != s.Parent {
			*below = slot{Entry: Entry{Header: Header{Op: op - 1}}}
			if !r.takeSpare(below, s.Parent) {
				return
			}
		}
		below.linked = true
		r.trackChange(&below.Header)
	}
}

// advance raises this replica's acknowledgement as far as its log allows. Then a
// primary commits the ops that a majority has acknowledged, and a backup applies the
// ops that are committed.
func (r *Replica) advance() {
	r.advanceAck()
	if r.started() {
		r.countAcks()
	} else {
		r.applyCommitted()
	}
}

// advanceAck raises r.ack. Every op of this view's log up to r.ack is durable on this replica or
// known to be committed. A slot is durable once Replica.durable has reached the slot's ticket. If
// another entry has replaced the one in the slot, the slot has a later ticket, so the completion
// of the old write has no effect (D2, A48).
func (r *Replica) advanceAck() {
	r.ack = max(r.ack, min(r.commit, r.log.head))
	for r.ack < r.log.head {
		s := r.log.find(r.ack + 1)
		if s == nil || !s.linked || !s.usable() || !r.isDurable(s) {
			return
		}
		r.ack++
	}
}

// advanceFirm raises r.firm and returns it. All ops up to r.firm are durable on this replica, in
// the newest snapshot or in the log. r.ack can be higher, because it also counts committed ops
// that this replica has not stored.
func (r *Replica) advanceFirm() Op {
	r.firm = max(r.firm, r.snapshotOp())
	for r.firm < r.log.head {
		s := r.log.find(r.firm + 1)
		if s == nil || !s.linked || !s.usable() || s.ticket > r.durable {
			break
		}
		r.firm++
	}
	return r.firm
}

func (r *Replica) isDurable(s *slot) bool {
	switch r.cfg.Defect {
	case DefectSkipFsync:
		return true
	case DefectCompletionByOp:
		return s.ticket <= r.durable || s.Op <= r.highestDurableOp
	}
	return s.ticket <= r.durable
}

// acknowledge sends this backup's progress to the primary, once the record of this view
// is durable (D3 b).
func (r *Replica) acknowledge() {
	if r.phase != Normal || r.isPrimary() {
		return
	}
	if r.recordTicket > r.durable && r.cfg.Defect != DefectSkipFsync {
		return
	}
	r.advanceAck()
	sum, ok := r.ownSum(r.ack)
	if !ok {
		return
	}
	r.backup.ackedOp, r.backup.ackedFirm = r.ack, r.advanceFirm()
	if n := len(r.out.Promise); n > 0 && r.out.Promise[n-1].Kind == PrepareOK && r.out.Promise[n-1].View == r.view {
		r.out.Promise = r.out.Promise[:n-1] // the caller has not taken it yet, and the new one includes it
	}
	r.promise(r.primary(), Message{Kind: PrepareOK, View: r.view, Op: r.ack, Checksum: sum, Commit: r.applied, Seq: uint64(r.firm)})
}

// ownSum returns the checksum of an op in this view's log. It returns false if the
// checksum is unknown, or if this replica's own entry at the op may belong to another
// log.
func (r *Replica) ownSum(op Op) (Checksum, bool) {
	if s := r.log.find(op); s != nil && !s.linked {
		return 0, false
	}
	return r.sum(op)
}

func onPrepareOK(r *Replica, m *Message, p *peer) {
	old := r.cfg.Defect == DefectOldEpochVote && m.View.Counter() == r.view.Counter()
	switch {
	case m.View < r.view && !old:
		r.drop(NoteEarlierView)
		return
	case m.View > r.view && !old, !r.started():
		r.drop(NoteNotPrimary)
		return
	case p == nil:
		r.drop(NoteNotMember)
		return
	}
	if sum, ok := r.ownSum(m.Op); m.Op > r.log.head || ok && sum != m.Checksum || !ok && m.Op > r.commit {
		r.drop(NoteUnknown)
		return
	}
	p.answeredAt, p.hasAnswered, p.applied, p.firm = r.now, true, m.Commit, max(p.firm, Op(m.Seq))
	r.unpinIfCaughtUp(p)
	if m.Op > p.acked {
		p.acked, p.resendAt, p.resends = m.Op, r.now, 0
		r.countAcks()
	}
	r.transferIfCaughtUp()
}

// countAcks commits the ops that a majority of the voters has acknowledged in this
// view.
func (r *Replica) countAcks() {
	if r.recordTicket > r.durable && r.cfg.Defect != DefectPrepareEarly {
		return
	}
	var acks [VotersMax]Op
	n := 0
	if r.role == Voter {
		acks[n] = r.ack
		n++
	}
	for i := range r.peers {
		if r.peers[i].Role == Voter {
			acks[n] = r.peers[i].acked
			n++
		}
	}
	slices.Sort(acks[:n])
	need := quorum(n)
	if r.cfg.Defect == DefectAckBeforeQuorum && need > 1 {
		need--
	}
	view, first := r.view, r.nextPosition
	if op := acks[n-need]; op > r.commit {
		r.commit = op
		r.startRound()
	}
	r.applyCommitted()
	if r.view == view && r.started() { // a committed Reconfigure may have ended the view
		r.tellOfCommit(r.nextPosition - first)
	}
}

// learnCommit raises r.commit to the value that the primary sent, even beyond this
// replica's head.
func (r *Replica) learnCommit(op Op) {
	r.commit = max(r.commit, op)
	r.applyCommitted()
}

// applyCommitted adds committed entries to Output.Apply if they certainly belong to this view's
// log. It also acts on a committed Reconfigure.
func (r *Replica) applyCommitted() {
	if r.phase != Normal {
		return
	}
	for r.applied < r.commit && len(r.out.Apply) < r.cfg.ApplyMax {
		s := r.log.find(r.applied + 1)
		if s == nil || !s.usable() || !s.linked && r.cfg.Defect != DefectDeadExecute {
			break
		}
		if r.cfg.Defect == 0 && r.contradicts(&s.Header, r.commit) {
			return
		}
		r.applied++
		s.committed = true
		r.nextPosition, r.appliedHeader = s.Next(), s.Header
		r.out.Apply = append(r.out.Apply, s.Entry)
		if s.Kind == KindLearners {
			r.adoptLearners(s)
		}
	}
	r.ack = max(r.ack, min(r.commit, r.log.head))
	r.freeBodies()
	if r.reconfigureCommitted() {
		r.failReads() // the next epoch may have begun
		r.enterEpoch()
	}
}

// freeBodies drops the bodies of old ops from memory; the journal still has them.
func (r *Replica) freeBodies() {
	if r.cfg.Memory {
		return
	}
	for kept := r.log.countFitting(r.applied, keptBodiesMax, keptBodyBytesMax); r.bodiesFreed+kept < r.applied; {
		s := r.log.find(r.bodiesFreed + 1)
		if s != nil && s.present && s.ticket > r.durable {
			return
		}
		r.bodiesFreed++
		if s != nil && s.Kind != KindConfig && s.Kind != KindLearners {
			s.Body = nil
		}
	}
}

func (r *Replica) persistedNormal() {
	if r.started() && !r.prim.startViewSent {
		r.broadcastStartView()
	}
	r.advance()
	if r.ack > r.backup.ackedOp || r.advanceFirm() > r.backup.ackedFirm {
		r.acknowledge()
	}
}

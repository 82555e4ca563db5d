package vsr

import "slices"

// Snapshots: taking, sending and installing them (D9).

// fetch is the snapshot that this replica is receiving. A newer snapshot does not
// restart the transfer.
type fetch struct {
	snapshot   *Snapshot
	from       ID
	offset     uint64
	seal       Ticket // ticket of the WriteSeal; 0 until everything is received
	askedAt    uint64
	unanswered uint64 // requests since the last answer
	heardAt    uint64
}

// SnapshotAt returns the metadata for a snapshot of a state machine whose last applied
// op is the given one. The caller fills in Size and Sum. SnapshotAt returns false if no
// snapshot may be taken at op: the op is not applied, the log or the epoch's record is
// not durable, or the membership has changed since op.
func (r *Replica) SnapshotAt(op Op) (Snapshot, bool) {
	s := r.log.find(op)
	settled := r.recordEpoch == r.members.Epoch && r.recordTicket <= r.durable
	if r.hasReconfigure() && op >= r.changeOp {
		return Snapshot{}, false // the snapshot would hide that the epoch ends at op
	}
	if op > r.applied || op <= r.snapshotOp() || r.members.Op > op || s == nil || s.Checksum == 0 || !settled {
		return Snapshot{}, false
	}
	// The loop begins at log.first: if a snapshot was lost, the entries before
	// log.first may be gone too. They are not needed, because the state machine has
	// applied them.
	for o := max(r.snapshotOp()+1, r.log.first); o <= op; o++ {
		if s := r.log.find(o); s == nil || s.ticket > r.durable {
			return Snapshot{}, false // not durable yet; a damaged entry would not matter, because the state machine has applied it
		}
	}
	return Snapshot{Header: s.Header, Next: s.Next(), Members: r.members}, true
}

// Snapshotted tells the replica that this snapshot is durable and was read back.
func (r *Replica) Snapshotted(s Snapshot) { r.SnapshottedRetaining(s, nil) }

// SnapshottedRetaining is Snapshotted, but also keeps the snapshots at the given ops and the log after them, until
// the next snapshot. Op 0 keeps the whole log.
func (r *Replica) SnapshottedRetaining(s Snapshot, retained []Op) {
	r.Wake()
	if s.Header.Op <= r.snapshotOp() || s.Header.Op > r.applied {
		return
	}
	r.snapshots = append(r.snapshots, s)
	r.trim(retained)
	r.check()
}

// SnapshotLost tells the replica that a snapshot has become unreadable.
func (r *Replica) SnapshotLost(op Op) {
	r.Wake()
	kept := r.snapshots[:0:0]
	for _, s := range r.snapshots {
		if s.Header.Op != op {
			kept = append(kept, s)
		}
	}
	r.snapshots = kept
	if r.log.first > r.snapshotOp()+1 {
		r.journalDamaged = true // the log below the lost snapshot was deleted, so acknowledged entries are missing
	}
	r.check()
}

// DropOlderSnapshots deletes all snapshots but the newest, to make room for another. The log stays.
func (r *Replica) DropOlderSnapshots() {
	r.Wake()
	n := len(r.snapshots)
	if n < 2 || r.phase != Normal {
		return
	}
	newest := r.snapshots[n-1]
	r.snapshots = []Snapshot{newest}
	r.write(Write{Kind: WriteTrim, Op: r.log.first, Snapshot: &newest})
	r.check()
}

// trim deletes all snapshots but the two newest, and the log below the older of those. It keeps at
// least the last 2*PipelineMax ops, what is pinned for peers, and what the host retains.
func (r *Replica) trim(retained []Op) {
	n := len(r.snapshots)
	if n < 2 {
		return
	}
	newest := r.snapshots[n-1].Header.Op
	first := r.snapshots[n-2].Header.Op + 1
	first = min(first, newest-min(newest, 2*Op(r.cfg.PipelineMax))+1)
	for _, op := range retained {
		first = min(first, op+1)
	}
	r.reviewPins(first)
	for i := range r.peers {
		if p := &r.peers[i]; p.pin.on {
			first = min(first, p.pin.after+1)
		}
	}
	var kept []Snapshot
	var dropped []Op
	for i, s := range r.snapshots {
		pinned := slices.ContainsFunc(r.peers, func(p peer) bool { return p.pin.on && p.pin.after == s.Header.Op })
		if i >= n-2 || pinned || slices.Contains(retained, s.Header.Op) {
			kept = append(kept, s)
		} else if len(kept) > 0 {
			dropped = append(dropped, s.Header.Op)
		}
	}
	r.snapshots = kept
	if first > r.log.first || len(kept) < n {
		r.log.trim(first)
		r.write(Write{Kind: WriteTrim, Op: r.log.first, Snapshot: &kept[0], Dropped: dropped})
	}
}

func (r *Replica) offerSnapshot(to ID) {
	n := len(r.snapshots)
	if n == 0 {
		r.drop(NoteUnknown)
		return
	}
	s := r.snapshots[n-1]
	r.send(to, Message{Kind: SnapshotOffer, View: r.view, Op: s.Header.Op, Snapshot: &s})
}

func onGetSnapshot(r *Replica, m *Message, _ *peer) {
	if r.snapshotOp() <= m.Op {
		r.drop(NoteUnknown)
		return
	}
	r.offerSnapshot(m.From)
}

// onSnapshotOffer starts a transfer. If the sender no longer has the snapshot being
// received, the transfer restarts with the offered snapshot. An offer can have other causes,
// so it counts as such a sign only if a request for a chunk had to be repeated.
func onSnapshotOffer(r *Replica, m *Message, _ *peer) {
	s := m.Snapshot
	f := &r.fetch
	switch {
	case s.Members.Epoch > r.members.Epoch:
		r.drop(NoteLaterEpoch)
		if r.phase == Normal && r.now >= r.backup.askedViewAt+uint64(r.cfg.ResendTicks) {
			r.backup.askedViewAt = r.now
			r.askAllForView()
		}
	case r.full:
		r.drop(NoteFull)
	case !r.wantsSnapshot(s), f.snapshot != nil && (f.from != m.From || f.snapshot.Header.Op == s.Header.Op):
		r.drop(NoteUnwanted)
	case f.snapshot != nil && (f.seal != 0 || f.offset > 0 && f.unanswered == 0):
		r.drop(NoteUnwanted)
	case r.contradicts(&s.Header, s.Header.Op):
		r.drop(NoteConflict)
	default:
		r.fetch = fetch{snapshot: s, from: m.From, heardAt: r.now}
		r.askChunk()
	}
}

// wantsSnapshot reports whether this replica may install the snapshot and would gain
// from it. A primary whose view has begun never installs one: it hands over (A33).
func (r *Replica) wantsSnapshot(s *Snapshot) bool {
	if s.Header.Op <= r.applied {
		return false
	}
	switch r.phase {
	case Normal:
		return !r.isPrimary()
	case ViewChange:
		return r.vc.installing
	case Recovering, RecoveringHead:
		return true
	case Retired:
		return r.role != 0 && !r.isJoiner()
	}
	return false
}

func (r *Replica) askChunk() {
	f := &r.fetch
	f.askedAt = r.now
	if f.offset == f.snapshot.Size {
		f.seal = r.write(Write{Kind: WriteSeal, Snapshot: f.snapshot})
		return
	}
	r.send(f.from, Message{Kind: GetChunk, View: r.view, Op: f.snapshot.Header.Op, Seq: f.offset, Snapshot: f.snapshot})
}

func onGetChunk(r *Replica, m *Message, p *peer) {
	for i := range r.snapshots {
		s := &r.snapshots[i]
		if s.Header.Op == m.Snapshot.Header.Op && s.Sum == m.Snapshot.Sum && m.Seq < s.Size {
			r.sendChunks(m, p, s)
			return
		}
	}
	r.drop(NoteUnknown)
	r.offerSnapshot(m.From)
}

func (r *Replica) sendChunks(m *Message, p *peer, s *Snapshot) {
	send := func(offset uint64, _ bool) uint64 {
		if offset < s.Size {
			r.send(m.From, Message{Kind: Chunk, View: r.view, Op: s.Header.Op, Seq: offset, Snapshot: m.Snapshot})
		}
		return min(offset+r.cfg.ChunkSize(offset), s.Size)
	}
	if p == nil {
		send(m.Seq, false)
		return
	}
	r.pinSnapshot(p, s)
	if m.View != r.view || !p.hasAnswered {
		p.farBehind = true // it needs the snapshot before it can enter this view
	}
	p.chunks.answer(m.Seq, r.now, r.toldRoundTrip(p), send)
}

func onChunk(r *Replica, m *Message, _ *peer) {
	f := &r.fetch
	if f.snapshot == nil || f.seal != 0 || f.snapshot.Header.Op != m.Snapshot.Header.Op ||
		f.snapshot.Sum != m.Snapshot.Sum || m.Seq != f.offset || len(m.Data) == 0 || f.offset+uint64(len(m.Data)) > f.snapshot.Size {
		r.drop(NoteUnwanted)
		if f.snapshot == nil || m.Seq <= f.offset { // a later chunk follows a lost one
			r.answeredTwice()
		}
		return
	}
	if f.unanswered == 0 {
		r.answeredInTime(f.askedAt)
	}
	f.heardAt, f.unanswered = r.now, 0
	r.write(Write{Kind: WriteChunk, Op: f.snapshot.Header.Op, Offset: f.offset, Data: m.Data, Snapshot: f.snapshot})
	f.offset += uint64(len(m.Data))
	r.askChunk()
}

// tickFetch repeats the last request. It ends the transfer if the sender stays silent.
func (r *Replica) tickFetch() {
	f := &r.fetch
	if f.snapshot == nil || f.seal != 0 || r.now < f.askedAt+r.answerWait(f.unanswered) {
		return
	}
	timeout := uint64(2 * r.cfg.ViewChangeTicks) // short for the first chunk, because the sender may have lost the snapshot
	if f.offset > 0 {
		timeout *= 4
	}
	if r.now >= f.heardAt+timeout+2*r.answerTicks || !r.wantsSnapshot(f.snapshot) {
		r.fetch = fetch{}
		r.backup.unanswered = 0
		return
	}
	f.unanswered++
	r.askChunk()
}

// SealFailed tells the replica that a received snapshot does not match its checksum.
// Call it before reporting the WriteSeal's ticket as durable.
func (r *Replica) SealFailed() {
	r.fetch = fetch{}
	r.check()
}

// persistedFetch installs the received snapshot once it is durable and verified.
func (r *Replica) persistedFetch() {
	f := r.fetch
	if f.snapshot == nil || f.seal == 0 || f.seal > r.durable {
		return
	}
	r.fetch = fetch{}
	if !r.wantsSnapshot(f.snapshot) || f.snapshot.Members.Epoch > r.members.Epoch {
		r.drop(NoteUnwanted)
		return
	}
	r.install(f.snapshot)
}

// install replaces the state with a snapshot that is durable on this replica, and
// writes a new record. In ViewChange the record repeats the Log of the DoViewChange, so
// that a restart sends the same vote again (A69).
func (r *Replica) install(s *Snapshot) {
	r.snapshots = []Snapshot{*s}
	r.rebaseLog(s)
	r.out.Install = s
	r.out.Apply = r.out.Apply[:0]
	if s.Members.Epoch == r.members.Epoch && s.Members.Op > r.members.Op && s.Members.Role(r.id) != 0 {
		r.adoptMembers(s.Members)
	}
	log := r.vc.log
	if r.phase != ViewChange || r.cfg.Defect == DefectInstallRewritesLog {
		log = r.describeLog()
	}
	if r.phase != Recovering {
		r.writeRecord(log)
		r.write(Write{Kind: WriteTrim, Op: r.log.first, Snapshot: s})
	}
	switch r.phase {
	case Recovering:
		r.recoverFromSnapshot()
	case ViewChange:
		r.tryBeginView()
	case Normal:
		r.backup.unanswered = 0
		r.advance()
		r.acknowledge()
		r.askState()
	}
}

// rebaseLog makes the log begin after a snapshot. Entries that chain to the snapshot
// stay, and those that provably do not are dropped. Entries above a missing entry stay
// as they were, because this replica may have acknowledged them (A51).
func (r *Replica) rebaseLog(s *Snapshot) {
	op := s.Header.Op
	r.applied, r.nextPosition, r.appliedHeader = op, s.Next, s.Header
	r.commit = max(r.commit, op)
	r.bodiesFreed = max(r.bodiesFreed, op)
	r.firm = op
	if op > r.log.head || r.cfg.Defect == DefectInstallDropsTail {
		r.log.restart(op + 1)
	}
	r.dropUnchained(op, s.Header.Checksum)
	r.log.trim(op + 1)
	r.retrackChange()
	r.ack = max(min(r.ack, r.log.head), op)
}

// dropUnchained drops the chain of entries directly above a snapshot if the parent of
// the first one is not the snapshot's last entry.
func (r *Replica) dropUnchained(op Op, sum Checksum) {
	s := r.log.find(op + 1)
	if s == nil || s.Checksum == 0 || s.Parent == sum {
		return
	}
	parent := s.Parent
	for o := op + 1; o <= r.log.head; o++ {
		s := r.log.at(o)
		if s.Checksum == 0 || s.Parent != parent {
			break
		}
		parent = s.Checksum
		*s = slot{Entry: Entry{Header: Header{Op: o}}}
	}
	for r.log.head > op && r.log.at(r.log.head).Checksum == 0 {
		r.log.cut(r.log.head - 1)
	}
}

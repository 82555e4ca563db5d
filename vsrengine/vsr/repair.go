package vsr

// Log repair and state transfer from the log: paper section 5.2, with D6 and D8. A backup
// asks its primary for the entries after the backup's own last entry (GetState,
// NewState). A replica that knows an entry's checksum may ask any other replica for the
// entry (GetEntries, Entries): the checksum proves the answer, whatever view the answer's
// sender is in.

// hasMissing reports whether this backup lacks an entry that the primary has.
func (r *Replica) hasMissing() bool {
	return r.firstMissing() <= max(r.log.head, r.backup.primaryHead, r.commit)
}

// firstMissing returns the first missing op above the last applied op, or head+1 if none
// is missing.
func (r *Replica) firstMissing() Op { return r.contiguous() + 1 }

// askState asks the primary for the entries after the last contiguous op. An answer
// triggers the next request; a request without an answer is repeated.
func (r *Replica) askState() {
	b := &r.backup
	if r.phase != Normal || r.isPrimary() || r.cannotStore() || !r.hasMissing() || r.fetch.snapshot != nil {
		return
	}
	if b.unanswered > 0 && r.now < b.askedAt+r.entriesWait() {
		return
	}
	b.askedAt = r.now
	b.unanswered++
	op := r.firstMissing() - 1
	if b.unanswered > 2 && b.unanswered%2 == 1 {
		// The primary may have lost the entry. If it has the entry in a snapshot only, it offers that by itself.
		if r.askByChecksum(op+1, 0) {
			return
		}
		if to := r.anyBackup(); to != 0 {
			r.send(to, Message{Kind: GetSnapshot, View: r.view, Op: r.applied})
			return
		}
	}
	b.askedAfter = op
	r.send(r.primary(), Message{Kind: GetState, View: r.view, Op: op})
}

func onGetState(r *Replica, m *Message, p *peer) {
	switch {
	case m.View != r.view:
		r.drop(NoteEarlierView)
		return
	case !r.started():
		r.drop(NoteNotPrimary)
		return
	case p == nil:
		r.drop(NoteNotMember)
		return
	}
	if len(r.entriesFrom(m.Op+1, 0)) > 0 {
		r.sendState(p, m.Op)
	} else if m.Op < r.log.head && r.snapshotOp() > m.Op {
		r.offerSnapshot(m.From)
	}
}

// sendState sends a peer the entries after the last op that it has.
func (r *Replica) sendState(p *peer, has Op) {
	if !p.pin.on || p.pin.after != has {
		through := p.pin.through
		if has >= through || !p.entries.endsAt(uint64(has)) {
			through = 0
		}
		p.pin = pin{on: true, after: has, through: through, snapshot: p.pin.snapshot}
	}
	p.pin.askedAt = r.now
	p.entries.answer(uint64(has), r.now, r.toldRoundTrip(p), func(position uint64, again bool) uint64 {
		after, bytes := Op(position), 0
		if after > has && after == p.pin.through {
			return position // later ops come in Prepares
		}
		if !again {
			bytes = r.answerBytes(p, after)
		}
		entries := r.entriesFrom(after+1, bytes)
		end := after + Op(len(entries))
		if end > after {
			r.send(p.ID, Message{Kind: NewState, View: r.view, Op: r.log.head, Commit: r.commit, Entries: entries})
		}
		if end == r.log.head {
			p.pin.through = end
		}
		return uint64(end)
	})
}

// entriesFrom returns the entries from the given op on, as many as fit into one answer.
func (r *Replica) entriesFrom(op Op, bytesMax int) []Entry {
	var out []Entry
	size := 0
	for ; op <= r.log.head; op++ {
		s := r.log.find(op)
		if s == nil || !s.linked || !s.usable() {
			break
		}
		if size += int(s.Size); size > bytesMax && len(out) > 0 || len(out) == entriesMax {
			break
		}
		out = append(out, s.Entry)
	}
	return out
}

// entriesMax limits the number of entries in one answer; RepairBytesMax limits their
// bytes.
const entriesMax = 256

func onNewState(r *Replica, m *Message, _ *peer) {
	if !r.fromPrimary(m) {
		return
	}
	if r.isPrimary() {
		r.drop(NoteUnwanted)
		return
	}
	r.heardPrimary()
	before, last := r.firstMissing(), Op(0)
	if b := &r.backup; b.unanswered > 0 && len(m.Entries) > 0 && m.Entries[0].Op == b.askedAfter+1 {
		before = min(before, b.askedAfter+1) // it is the answer, even if Prepares have brought its entries meanwhile
	}
	for _, e := range m.Entries {
		if e.Op > r.log.head+Op(r.cfg.PipelineMax) || !r.accept(e, m.Commit) {
			break
		}
		last = e.Op
	}
	if r.firstMissing() > before {
		r.gotEntries()
		if r.fetch.seal == 0 {
			r.fetch = fetch{} // the primary has the entries: a snapshot was asked for only because they were slow to come
		}
	} else if !r.cannotStore() && (len(m.Entries) == 0 || m.Entries[0].Op <= before) { // a later piece follows a lost one
		r.answeredTwice()
	}
	r.advance()
	// The ops after these entries may be on their way in Prepares. Only a heartbeat, which cannot
	// overtake those, shows that they are missing.
	r.learnCommit(min(m.Commit, last))
	r.acknowledge()
	if r.firstMissing() <= m.Op { // later ops have come in Prepares, which the caller may have kept: see IsEarly
		r.askState()
	}
}

// gotEntries ends the request for missing entries.
func (r *Replica) gotEntries() {
	if r.backup.unanswered == 1 {
		r.answeredInTime(r.backup.askedAt)
	}
	r.backup.unanswered = 0
}

// tickRepair repeats requests for missing entries and repairs damaged ones.
func (r *Replica) tickRepair() {
	if r.isPrimary() {
		r.repairPrimary()
	} else if r.now >= r.backup.askedAt+uint64(r.cfg.ResendTicks) {
		r.askState()
	}
	if len(r.spares) > 0 && !r.hasMissing() {
		r.spares = nil
	}
	if r.journalDamaged && !r.cannotStore() && r.now%uint64(r.cfg.ResendTicks) == 0 {
		r.repairDamage()
		r.healIfIntact()
	}
}

// repairPrimary asks for the entries that are missing in a new primary's log.
func (r *Replica) repairPrimary() {
	op := r.firstMissing()
	if op > r.log.head {
		r.prim.stalledSince = r.now
		return
	}
	if r.now < r.backup.askedAt+uint64(r.cfg.ResendTicks) || r.cannotStore() {
		return
	}
	r.backup.askedAt = r.now
	for op < r.log.head && !r.askByChecksum(op, 0) {
		op++
	}
	if op == r.log.head {
		r.askByChecksum(op, 0)
	}
}

// askByChecksum asks a peer, or a random one for 0, for the missing entries from this op on, as far as
// their checksums are known. It returns false if the op's own checksum is unknown or
// the entry is not missing.
func (r *Replica) askByChecksum(op Op, to ID) bool {
	s := r.log.find(op)
	if s != nil && s.linked && s.usable() {
		return false
	}
	if _, ok := r.sum(op); !ok {
		return false
	}
	// end is the last consecutive op that is missing and has a known checksum.
	end := op
	for end < r.log.head && end < op+entriesMax-1 {
		next := r.log.find(end + 1)
		if _, ok := r.sum(end + 1); !ok || next != nil && next.linked && next.usable() {
			break
		}
		end++
	}
	sum, _ := r.sum(end)
	m := Message{Kind: GetEntries, View: r.view, Op: end, Checksum: sum, Seq: uint64(end-op) + 1}
	if end == op && op > r.applied+1 {
		m.Seq = r.holeSize(op) // the checksum of op also proves the missing entries below it, through the chain of parents: ask for all of them
	}
	if to == 0 {
		to = r.anyPeer()
	}
	if to != 0 {
		r.send(to, m)
	}
	return true
}

// holeSize counts the consecutive missing ops that end with the given op.
func (r *Replica) holeSize(op Op) uint64 {
	n := uint64(1)
	for ; n < entriesMax && op > r.applied+1; n++ {
		if s := r.log.find(op - 1); s != nil && s.linked && s.usable() {
			break
		}
		op--
	}
	return n
}

// anyPeer returns a random peer, preferably one that was heard lately. It does not choose the
// peers in turn: if two requests alternated, each of them could go to the same peer every time
// (A37).
func (r *Replica) anyPeer() ID {
	n := uint64(len(r.peers))
	if n == 0 {
		return 0
	}
	first := r.jitter(n)
	if r.jitter(2) == 0 {
		return r.peers[first].ID // also try silent peers: backups do not hear each other in normal operation
	}
	for i := range n { // prefer a peer that was heard lately
		if p := &r.peers[(first+i)%n]; r.now <= p.heardAt+uint64(r.cfg.SuspectTicksMax) {
			return p.ID
		}
	}
	return r.peers[first].ID
}

// anyBackup returns a random peer that is not the primary, or 0 if there is none.
func (r *Replica) anyBackup() ID {
	n := uint64(len(r.peers))
	first := r.jitter(n)
	for i := range n {
		if id := r.peers[(first+i)%n].ID; id != r.primary() {
			return id
		}
	}
	return 0
}

func onGetEntries(r *Replica, m *Message, p *peer) {
	end := m.Op
	s := r.log.find(end)
	if s == nil || !s.usable() || s.Checksum != m.Checksum && (m.Checksum != 0 || end > r.applied || !s.linked) {
		r.drop(NoteUnknown)
		if s == nil && end < r.log.first && r.snapshotOp() >= end {
			r.offerSnapshot(m.From)
		}
		return
	}
	n := min(m.Seq, entriesMax)
	low := end
	size, bytesMax := int(s.Size), r.answerBytes(p, end)
	for low > 1 && uint64(end-low)+1 < n {
		below := r.log.find(low - 1)
		if below == nil || !below.usable() || below.Checksum != r.log.at(low).Parent {
			break
		}
		if size += int(below.Size); size > bytesMax {
			break
		}
		low--
	}
	entries := make([]Entry, 0, end-low+1)
	for op := low; op <= end; op++ {
		entries = append(entries, r.log.at(op).Entry)
	}
	r.send(m.From, Message{Kind: Entries, View: r.view, Entries: entries, Nonce: m.Nonce})
}

// onEntries accepts the entries that have the checksum expected at their op. It starts
// with the last entry, because each one names the checksum of the entry below.
func onEntries(r *Replica, m *Message, _ *peer) {
	if n := &r.vc.headRequest; r.phase == ViewChange && n.op != 0 && n.got == nil {
		for i := range m.Entries {
			if h := &m.Entries[i].Header; h.Op == n.op && (n.sum == 0 && m.Nonce == n.nonce || n.sum != 0 && h.Checksum == n.sum) {
				n.got = h
				r.tryBeginView()
				return
			}
		}
	}
	if r.phase == ViewChange {
		r.drop(NoteUnwanted)
		return
	}
	took := false
	for i := len(m.Entries) - 1; i >= 0; i-- {
		e := m.Entries[i]
		sum, ok := r.sum(e.Op)
		s := r.log.find(e.Op)
		if !ok || s == nil || sum != e.Checksum {
			continue
		}
		if s.linked && s.usable() {
			continue
		}
		took = r.accept(e, r.log.head-min(r.log.head, Op(r.cfg.PipelineMax))) || took
	}
	if !took || r.phase == Halted {
		r.drop(NoteUnwanted)
		r.answeredTwice()
		return
	}
	r.prim.stalledSince = r.now
	r.gotEntries()
	if r.phase == Recovering {
		r.recovery.since = r.now
		r.tryFinishRecovery()
		return
	}
	r.healIfIntact()
	r.advance()
	r.acknowledge()
	if r.isPrimary() {
		r.repairPrimary()
	} else {
		r.askState()
	}
}

// Damaged reports that the journal could not read this entry. The journal reads an entry when
// it is to be sent or applied, and when it looks for damage. The replica fetches the entry from
// its peers.
func (r *Replica) Damaged(op Op, sum Checksum) {
	r.Wake()
	r.journalDamaged = true
	if s := r.log.find(op); s != nil && s.Checksum == sum {
		s.damaged, s.Body = true, nil
		r.firm = min(r.firm, op-1)
		r.ack = min(r.ack, max(op-1, min(r.commit, r.log.head)))
	}
	r.check()
}

// Reapply reports that the state machine did not get the entries from this op on, because
// the body of the first of them was damaged. The replica puts these entries into
// Output.Apply again.
func (r *Replica) Reapply(from Op) {
	r.Wake()
	if from > r.applied || from <= r.snapshotOp() {
		return
	}
	s := r.log.find(from)
	r.assert(s != nil && s.Checksum != 0, "an op to apply again is not in the log")
	r.applied = from - 1
	r.nextPosition, r.appliedHeader = s.First, Header{}
	if below := r.log.find(r.applied); below != nil && below.linked {
		r.appliedHeader = below.Header
	}
	r.bodiesFreed = min(r.bodiesFreed, r.applied)
	kept := 0 // number of entries below "from", which stay in the output; the other entries will be emitted again
	for kept < len(r.out.Apply) && r.out.Apply[kept].Op < from {
		kept++
	}
	clear(r.out.Apply[kept:])
	r.out.Apply = r.out.Apply[:kept]
	r.applyCommitted()
	r.check()
}

// repairDamage asks for the damaged entries whose checksum is known.
func (r *Replica) repairDamage() {
	asked := 0
	for op := r.log.first; op <= r.log.head && asked < r.cfg.PipelineMax; op++ {
		s := r.log.at(op)
		if s.damaged && s.linked && s.Checksum != 0 && len(r.peers) > 0 {
			r.send(r.anyPeer(), Message{Kind: GetEntries, View: r.view, Op: op, Checksum: s.Checksum, Seq: 1})
			asked++
		}
	}
}

// healIfIntact lets the journal delete its damaged records once every entry above the
// snapshot is intact. From then on, a missing entry is one that this replica never had.
func (r *Replica) healIfIntact() {
	if !r.journalDamaged || r.phase != Normal {
		return
	}
	for op := r.snapshotOp() + 1; op <= r.log.head; op++ {
		s := r.log.find(op)
		if s == nil || !s.linked || !s.usable() {
			return // not intact yet. (An entry that is still being written counts as intact: the journal writes it before it deletes the damaged records)
		}
	}
	for op := r.log.first; op <= r.log.head; op++ {
		if s := r.log.at(op); s.damaged {
			*s = slot{Entry: Entry{Header: Header{Op: op}}} // the snapshot includes this op, so nothing is lost
		}
	}
	r.journalDamaged, r.headUncertain = false, false
	r.spares = nil
	r.write(Write{Kind: WriteHeal})
}

// takeSpare fills a slot with the wanted entry, if that is among the entries in r.spares.
func (r *Replica) takeSpare(s *slot, want Checksum) bool {
	for i := range r.spares {
		if r.spares[i].Checksum == want && want != 0 {
			*s = slot{Entry: r.spares[i], present: true}
			return true
		}
	}
	return false
}

// Held returns the header of an op whose entry is durable and readable on this replica.
// It returns false if there is no such entry.
func (r *Replica) Held(op Op) (Header, bool) {
	s := r.log.find(op)
	if s == nil || !s.usable() || s.ticket > r.durable {
		return Header{}, false
	}
	return s.Header, true
}

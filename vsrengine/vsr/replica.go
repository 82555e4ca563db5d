package vsr

import (
	"math/rand/v2"
)

// Replica is one member of a group. It has one owner and is not safe for concurrent
// use.
//
// Invariants. After every input, check() verifies them in this order, and names the number of
// a violated one. It verifies only the parts that cost little. For example, it does not compare
// applied ops with their earlier content.
//
//  1. view >= logView. They are equal in Normal; in ViewChange, view is higher.
//  2. The view and the membership have the same epoch.
//  3. log.first-1 <= applied <= head, and no snapshot is above applied.
//  4. applied <= commit, and applied ops never change.
//  5. A started primary has at most PipelineMax uncommitted ops, and no op after a
//     Reconfigure of the current epoch.
//  6. durable <= issued.
//  7. Votes belong to the current view. In Normal there are none.
//  8. If two neighbouring ops are linked, the upper one's Parent is the lower one's
//     Checksum.
type Replica struct {
	cfg Config
	id  ID
	rng *rand.Rand

	out, taken Output
	notes      [NoteCount]uint64

	now        uint64 // ticks since start
	phase      Phase
	held       bool
	booting    bool // no view record is durable yet, so the replica neither sends nor receives messages
	view       View
	logView    View
	beginHead  Op // the log's head when logView began, as far as this replica knows
	members    Membership
	role       Role
	peers      []peer // the other members, ascending by ID
	voters     []ID   // the voters of "members", ascending
	lastSentAt uint64 // each phase repeats a message; this is the tick when it was last sent

	log            oplog
	aheadMax       Op         // the constant of that name, except in tests
	root           Checksum   // parent checksum of op 1
	applied        Op         // commit_min: everything up to this op was emitted in Apply or installed in a snapshot
	nextPosition   Position   // position of the first command that is not applied
	appliedHeader  Header     // header of the last applied op, if known
	commit         Op         // commit_max: known to be committed; may lie above the head
	ack            Op         // this replica acknowledges all ops up to this one in this view: each is committed, or durable on this replica
	firm           Op         // every op up to this one is durable on this replica: see advanceFirm
	bodiesFreed    Op         // the bodies of all ops up to this one are only in the journal, not in memory
	changeOp       Op         // op of the last membership change of this epoch in the log; may be 0 once "members" has it
	full           bool       // the disk is full
	journalDamaged bool       // the journal has damaged records, so this replica may have acknowledged an entry that it lacks now
	headUncertain  bool       // the op of a damaged record is unknown, so the log may be longer than it looks
	spares         []Entry    // intact entries found at start whose op has another entry in log; one of them may prove to be the right entry
	snapshots      []Snapshot // oldest first: the two newest, and older ones while they are being sent or retained

	executed     Executed // the newest entry that was known to be committed before this start, or when a view began
	disputed     Op       // the log of a view lacks this op's committed entry, so the replica has refused it; 0 if there is none
	contradicted bool     // the replica has halted because of that

	issued, durable Ticket
	recordTicket    Ticket // ticket of the last view record
	recordEpoch     uint64 // epoch of the last view record; noEpoch if it names no group
	backlogSince    uint64 // while writes are pending: tick at which the disk last completed a write, or had none pending
	writeTicks      uint64 // how long a write is expected to take: see SetDiskTicks

	answerTicks uint64 // least time to wait for entries or a chunk: see answerWait

	incarnation Nonce
	nonces      uint64

	backup    backup
	vc        viewChange
	prim      primary
	rest      rest
	reads     reads
	fetch     fetch
	recovery  recovery
	admission admission

	arena []Entry

	// Used only if a test has planted a Defect.
	heldAck          *Message
	heldTicket       Ticket
	highestDurableOp Op
	ticketOps        []Write
}

// peer is another member, and its last known state.
type peer struct {
	Member
	heardAt         uint64 // tick of its last message of any kind
	answeredAt      uint64 // tick of its last answer to this view's primary, or of the view's beginning
	hasAnswered     bool   // it has answered this view's primary
	acked           Op     // highest op it acknowledged in this view
	applied         Op     // highest op it reported as applied
	firm            Op     // highest value of Replica.firm that it reported in this view: see advanceFirm
	heartbeatSeq    uint64 // the last heartbeat it answered in this view
	answer          uint64 // number of that answer: the answers of all peers are numbered in the order of their arrival
	agreedTo        uint64 // the last heartbeat in which it accepted, in this view, that heartbeats pause while the group is idle: see rest.go
	resendAt        uint64
	preparedSeq     uint64 // the last heartbeat before the last Prepare that it was sent
	resends         uint   // resends since it last acknowledged a higher op
	suspectTarget   View   // the view that it wants to move to
	suspectedAt     uint64
	log             *Log // the log in its DoViewChange message for this view
	pin             pin
	answerSize      answerSize
	entries, chunks train
	farBehind       bool // it drops Prepares, as far as this replica knows: see wantsPrepares
	doubted         bool // Doubt has named it since its last message
	roundTrip       roundTrip
	witness         Witness
}

// Take returns the actions due since the last Take. The result is valid until the next
// Take. Committed entries come in portions of at most ApplyMax: call Take until it
// returns nothing.
func (r *Replica) Take() *Output {
	if !r.held && !r.booting && r.applied < r.commit {
		r.applyCommitted()
	}
	r.taken.reset()
	if !r.out.IsEmpty() {
		r.out, r.taken = r.taken, r.out
	}
	return &r.taken
}

// Step handles a message from a peer. The replica may keep the message and whatever it
// points to, so the caller must not change them afterwards.
func (r *Replica) Step(m *Message) {
	r.wakeFor(m)
	switch {
	case r.held:
		r.drop(NoteHeld)
	case r.booting:
		r.drop(NoteBooting)
	case m.To != r.id || m.From == r.id || m.Kind >= kindCount:
		r.drop(NoteMisaddressed)
	case !r.wellFormed(m):
		r.drop(NoteMalformed)
	default:
		r.dispatch(m)
	}
	r.check()
}

// Tick advances the replica's clock by one tick.
func (r *Replica) Tick() {
	r.Wake()
	r.now++
	if r.held || r.booting {
		return
	}
	switch r.phase {
	case Normal:
		r.tickNormal()
	case ViewChange:
		r.tickViewChange()
	case RecoveringHead:
		r.tickRecoveringHead()
		r.tickFetch()
	case Retired:
		r.tickAdmission()
		r.tickFetch()
	case Recovering:
		r.tickRecovering()
	}
	r.check()
}

// Persisted tells the replica that this ticket's write and all writes before it are durable.
func (r *Replica) Persisted(t Ticket) {
	if t <= r.durable {
		return
	}
	r.assert(t <= r.issued, "a ticket that was never issued is reported as durable")
	r.durable, r.backlogSince = t, r.now
	if r.booting && r.durable >= r.recordTicket {
		r.booting = false
	}
	r.persistedDefect(t)
	if !r.held && !r.booting {
		r.actOnDurable()
	}
}

// actOnDurable continues the work that waited for the disk.
func (r *Replica) actOnDurable() {
	r.persistedFetch()
	switch r.phase {
	case Normal:
		r.persistedNormal()
	case ViewChange:
		r.persistedViewChange()
	}
	r.check()
}

// Hold stops the replica from taking part in the protocol if on is true. Hold(false) lets the
// replica take part again. Hold is for tests, and for operators who need a quiet replica.
func (r *Replica) Hold(on bool) {
	r.Wake()
	r.held = on
	if on || r.booting {
		return
	}
	r.backup.heardAt, r.vc.since, r.prim.stalledSince, r.backlogSince = r.now, r.now, r.now, r.now
	for i := range r.peers {
		r.peers[i].answeredAt = r.now
	}
	r.actOnDurable()
}

// Status returns a copy of the replica's state.
func (r *Replica) Status() Status {
	s := Status{
		ID: r.id, Phase: r.phase, Role: r.role, View: r.view, LogView: r.logView, Primary: r.primary(),
		Serving: r.serving(), Head: r.log.head, Commit: r.commit, Applied: r.applied, First: r.log.first,
		Damaged: r.journalDamaged, Held: r.held, Members: r.members, Trouble: r.trouble(),
		Disputed: r.disputed, Contradicted: r.contradicted,
	}
	if n := len(r.snapshots); n > 0 {
		s.Snapshot = r.snapshots[n-1].Header.Op
	}
	return s
}

// primary is r.members.Primary(r.view), without a search: every message needs it several times.
func (r *Replica) primary() ID {
	if len(r.voters) == 0 {
		return 0
	}
	return r.voters[r.view.Counter()%uint64(len(r.voters))]
}

func (r *Replica) isPrimary() bool { return r.role == Voter && r.primary() == r.id }

// started reports whether this replica is the primary and the beginning of its view is
// durable on its disk.
func (r *Replica) started() bool {
	return r.phase == Normal && r.isPrimary() && (r.recordTicket <= r.durable || r.cfg.Defect == DefectPrepareEarly)
}

// serving reports whether this replica accepts proposals and reads.
func (r *Replica) serving() bool {
	return r.started() && !r.prim.lostQuorum && !r.reconfigureCommitted() && r.prim.announcement == nil && !r.held && !r.booting
}

func (r *Replica) peer(id ID) *peer {
	for i := range r.peers {
		if r.peers[i].ID == id {
			return &r.peers[i]
		}
	}
	return nil
}

func (r *Replica) snapshotOp() Op {
	if n := len(r.snapshots); n > 0 {
		return r.snapshots[n-1].Header.Op
	}
	return 0
}

// sum returns the checksum of the entry that an op has in the log of logView, if it is known.
func (r *Replica) sum(op Op) (Checksum, bool) {
	if op == 0 {
		return r.root, true
	}
	if s := r.log.find(op); s != nil && s.linked {
		return s.Checksum, true
	}
	if h := r.header(op); h != nil {
		return h.Checksum, true
	}
	if s := r.log.find(op + 1); s != nil && s.linked {
		return s.Parent, true
	}
	return 0, false
}

// header returns an op's header if the op is the last applied one or the last one in a
// snapshot. It returns nil for all other ops, even if the log has them.
func (r *Replica) header(op Op) *Header {
	if r.appliedHeader.Op == op && r.appliedHeader.Checksum != 0 {
		return &r.appliedHeader
	}
	for i := range r.snapshots {
		if h := &r.snapshots[i].Header; h.Op == op {
			return h
		}
	}
	return nil
}

// send emits a message that does not depend on a pending write.
func (r *Replica) send(to ID, m Message) {
	m.From, m.To = r.id, to
	r.out.Send = append(r.out.Send, m)
}

// promise emits a message that tells other replicas what is durable on this replica. The
// message's view must still be the current one (D2).
func (r *Replica) promise(to ID, m Message) {
	r.assert(m.View == r.view || r.cfg.Defect == DefectHeldPromise, "a promise of another view")
	m.From, m.To = r.id, to
	r.out.Promise = append(r.out.Promise, m)
}

// write adds a write to Output.Persist and returns its ticket. Tickets are numbered in the order
// of the writes.
func (r *Replica) write(w Write) Ticket {
	if r.issued == r.durable {
		r.backlogSince = r.now
	}
	r.issued++
	w.Ticket = r.issued
	r.out.Persist = append(r.out.Persist, w)
	if r.cfg.Defect == DefectCompletionByOp && w.Kind == WriteEntry {
		r.ticketOps = append(r.ticketOps, Write{Ticket: w.Ticket, Op: w.Op})
	}
	return r.issued
}

// writeRecord replaces the view record on disk. In memory mode the record has the view and
// the members, but says nothing about the log (D4).
func (r *Replica) writeRecord(log *Log) {
	rec := &Record{View: r.view, Log: log, Members: r.members}
	if r.cfg.Memory {
		rec.Log = nil
	}
	r.recordEpoch = r.epochOfRecord()
	r.recordTicket = r.write(Write{Kind: WriteRecord, Record: rec})
}

func (r *Replica) nonce() Nonce {
	r.nonces++
	return Nonce{r.incarnation.Hi, r.incarnation.Lo + r.nonces}
}

func (r *Replica) drop(n Note) { r.notes[n]++ }

// entry copies an entry to the arena and returns it as a slice that a message may point
// to. The arena keeps the bodies of its entries in memory, so a large entry gets its own slice.
func (r *Replica) entry(e Entry) []Entry {
	const arenaEntries = 64
	if len(e.Body) > keptBodyBytesMax/arenaEntries {
		return []Entry{e}
	}
	if len(r.arena) == cap(r.arena) {
		r.arena = make([]Entry, 0, arenaEntries)
	}
	n := len(r.arena)
	r.arena = append(r.arena, e)
	return r.arena[n : n+1 : n+1]
}

// jitter returns a random number of ticks in [0, n).
func (r *Replica) jitter(n uint64) uint64 {
	if n == 0 {
		return 0
	}
	return r.rng.Uint64N(n)
}

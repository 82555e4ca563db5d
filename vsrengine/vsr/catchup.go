package vsr

// Catching up (D26). A replica that is far behind gets a snapshot and then the log after it, while
// the group continues to commit. It catches up if its link is faster than the writes, provided that
// the sender keeps what it needs, and that the link carries nothing twice.

// pin is what a replica keeps for a peer that is catching up.
type pin struct {
	on       bool
	after    Op     // the peer needs the log after this op, and the snapshot at this op if there is one
	through  Op     // the head, if the last answer to the peer has reached it; else 0
	snapshot uint64 // size of the last snapshot that the peer was sent
	askedAt  uint64 // when the peer last asked for entries or a chunk
}

const (
	pinTimeouts = 50  // a pin ends if the peer is silent for so many view change timeouts
	slotBytes   = 128 // what an entry costs besides its body
)

func (r *Replica) isPinned(p *peer) bool {
	return p.pin.on && r.now < p.heardAt+pinTimeouts*uint64(r.cfg.ViewChangeTicks)
}

// pinSnapshot keeps a snapshot and the log after it for a peer.
func (r *Replica) pinSnapshot(p *peer, s *Snapshot) {
	if p.pin.after != s.Header.Op {
		p.chunks = train{}
	}
	p.pin, p.entries = pin{on: true, after: s.Header.Op, snapshot: s.Size, askedAt: r.now}, train{}
}

// unpinIfCaughtUp is called when a peer has reported what it holds.
func (r *Replica) unpinIfCaughtUp(p *peer) {
	if p.pin.through != 0 && p.firm >= p.pin.through || p.firm >= r.commit {
		p.pin, p.answerSize, p.entries = pin{}, answerSize{}, train{}
	}
}

// reviewPins ends the pins that are of no use or cost too much. The log from the given op on is kept
// anyway.
//
// While a snapshot is sent over a link that is faster than the writes, the log grows by less than the
// snapshot's size, and afterwards the peer gains. So a peer that needs twice that size is not going to
// catch up from where it is.
func (r *Replica) reviewPins(kept Op) {
	newest := &r.snapshots[len(r.snapshots)-1]
	for i := range r.peers {
		p := &r.peers[i]
		limit := 2*max(p.pin.snapshot, newest.Size) + uint64(r.cfg.PinBytes)
		if !r.isPinned(p) || r.full || p.pin.after+1 < r.log.first || r.logBytes(p.pin.after+1, kept) > limit {
			p.pin = pin{}
		}
	}
}

// DropIdlePins ends the pins of the peers that have asked for nothing lately. Call it before Snapshotted while the log
// must be short. A peer whose disk has filled as it caught up still answers, so its pin would stay. But it has no
// room for that log, and needs a snapshot.
func (r *Replica) DropIdlePins() {
	for i := range r.peers {
		if p := &r.peers[i]; r.now >= p.pin.askedAt+2*uint64(r.cfg.ViewChangeTicks) {
			p.pin = pin{}
		}
	}
}

// logBytes returns the size of the entries from one op up to, but without, another.
func (r *Replica) logBytes(from, to Op) (n uint64) {
	for op := from; op < to && op <= r.log.head; op++ {
		n += slotBytes + uint64(r.log.at(op).Size)
	}
	return n
}

// isFarBehind reports whether this backup would drop a Prepare for the primary's newest op.
func (r *Replica) isFarBehind(primaryHead Op) bool {
	return primaryHead > r.log.head+Op(r.cfg.PipelineMax)
}

// IsEarly reports whether a message is a Prepare of this view that Step would drop, because it is too far
// above the head. The caller may keep the message, and pass it again when that has changed.
func (r *Replica) IsEarly(m *Message) bool {
	return m.Kind == Prepare && len(m.Entries) == 1 && r.phase == Normal && m.View == r.view && r.isFarBehind(m.Entries[0].Op)
}

// wantsPrepares is false while a peer is catching up and would drop them. They would take as much of
// its link as the entries that it needs. They begin again after the answer that reaches the head.
func (r *Replica) wantsPrepares(p *peer) bool {
	return !p.farBehind || p.pin.through != 0 || !r.isPinned(p)
}

// answerSize is the size limit of the last answer with entries that a peer was sent.
type answerSize struct {
	bytes int
	op    Op     // named by the request
	at    uint64 // tick of the request
}

// answerBytes returns the size limit for an answer with entries. It begins small and doubles with each
// new request, so the peer learns how long to wait for a large answer before it asks for one twice.
// A repeated request gets one entry only, because the first answer is probably still on its way.
func (r *Replica) answerBytes(p *peer, op Op) int {
	if p == nil {
		return r.cfg.RepairBytesMax
	}
	a := &p.answerSize
	switch {
	case a.bytes == 0 || r.now >= a.at+pinTimeouts*uint64(r.cfg.ViewChangeTicks):
		a.bytes = r.cfg.RepairBytesMax/16 + 1
	case op == a.op:
		return 0
	default:
		a.bytes = min(2*a.bytes, r.cfg.RepairBytesMax)
	}
	a.op, a.at = op, r.now
	return a.bytes
}

// answerTimeouts bounds Replica.answerTicks, in view change timeouts.
const answerTimeouts = 64

// answerWait returns how long to wait for entries or a chunk, after so many repetitions of the request.
// On a slow link an answer takes longer than ResendTicks, and each repetition brings another copy.
func (r *Replica) answerWait(repeated uint64) uint64 {
	return max(uint64(r.cfg.ResendTicks)<<min(repeated, 4), r.answerTicks) + 2*r.backup.roundTrip
}

// entriesWait is answerWait for missing entries. It grows less, because no answer may also mean that
// another peer must be asked.
func (r *Replica) entriesWait() uint64 { return r.answerWait(min(max(r.backup.unanswered, 1)-1, 2)) }

// answeredInTime adapts the wait to an answer whose request was sent once, at the given tick.
func (r *Replica) answeredInTime(askedAt uint64) {
	r.setAnswerTicks(max(3*(r.now-askedAt), r.answerTicks*7/8))
}

// answeredTwice quadruples the wait, because a request was repeated or given up while its answer was on
// the way. A lost answer does not lead here.
func (r *Replica) answeredTwice() { r.setAnswerTicks(4 * r.answerWait(0)) }

func (r *Replica) setAnswerTicks(n uint64) {
	r.answerTicks = min(n, answerTimeouts*uint64(r.cfg.ViewChangeTicks))
}

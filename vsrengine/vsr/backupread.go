package vsr

import "slices"

// Linearizable reads at a backup (D27). The backup asks its primary for the read index, after the
// read has arrived. The question shows that the backup was still in the view then, and the answer
// shows the same of the primary. If the two are enough to confirm a view, nobody else is asked.
// Otherwise the primary runs a round first.

// question is a GetReadOp that has no answer yet.
type question struct {
	token   uint64
	nonce   Nonce
	askedAt uint64 // when it was first sent
	sentAt  uint64 // when it was last sent
}

// ReadIndexAtBackup is ReadIndex for a member that follows a primary. Releases before feature level 4
// cannot decode the question, so the owner must know that no member runs one of them.
//
// The result is ErrNotPrimary if the primary does not answer within SuspectTicksMax, or if this
// replica lacks entries up to the read index. The primary can then serve the read sooner.
func (r *Replica) ReadIndexAtBackup(token uint64) error {
	if r.phase != Normal || r.isPrimary() || r.held || r.booting || r.backup.suspecting {
		return ErrNotPrimary
	}
	if r.reads.len() >= r.cfg.ReadsMax {
		return ErrBusy
	}
	r.Wake()
	nonce := r.nonce()
	if r.cfg.Defect == DefectCountedNonce {
		nonce = Nonce{Lo: r.nonces}
	}
	r.reads.questions = append(r.reads.questions, question{token: token, nonce: nonce, askedAt: r.now})
	r.sendQuestion()
	r.check()
	return nil
}

// sendQuestion sends the newest question. Its answer serves the earlier ones too.
func (r *Replica) sendQuestion() {
	x := &r.reads.questions[len(r.reads.questions)-1]
	x.sentAt = r.now
	r.send(r.primary(), Message{Kind: GetReadOp, View: r.view, Nonce: x.nonce})
}

// tickQuestions gives up old questions, and repeats the newest.
func (r *Replica) tickQuestions() {
	q, old := &r.reads, 0
	for old < len(q.questions) && r.now >= q.questions[old].askedAt+uint64(r.cfg.SuspectTicksMax) {
		old++
	}
	r.endQuestions(old, 0, ErrNotPrimary)
	if n := len(q.questions); n > 0 && r.now >= q.questions[n-1].sentAt+uint64(r.cfg.ResendTicks) {
		r.sendQuestion()
	}
}

// endQuestions gives the n oldest questions their result.
func (r *Replica) endQuestions(n int, op Op, err error) {
	for _, x := range r.reads.questions[:n] {
		r.out.Reads = append(r.out.Reads, Read{Token: x.token, Op: op, Err: err})
	}
	r.reads.questions = slices.Delete(r.reads.questions, 0, n)
}

func onGetReadOp(r *Replica, m *Message, p *peer) {
	switch {
	case p == nil:
		r.drop(NoteNotMember)
	case m.View < r.view:
		r.drop(NoteEarlierView)
	case m.View > r.view || !r.serving():
		r.drop(NoteNotPrimary)
	case r.confirmsWith(p) && r.hasCommittedStart() && !r.hasReconfigure():
		r.postponeRest()
		r.sendReadOp(p.ID, m.Nonce, r.commit)
	case r.reads.len() >= r.cfg.ReadsMax:
		r.drop(NoteNotReady)
	default:
		r.reads.waiting = append(r.reads.waiting, read{asker: p.ID, nonce: m.Nonce})
		r.startRound()
	}
}

// confirmsWith reports whether every later view needs this primary or the given member.
func (r *Replica) confirmsWith(p *peer) bool {
	return p.Role == Voter && meetQuorum(len(r.voters)) <= 2 || r.cfg.Defect == DefectAnyTwo
}

func (r *Replica) sendReadOp(to ID, nonce Nonce, op Op) {
	r.send(to, Message{Kind: ReadOp, View: r.view, Commit: op, Nonce: nonce})
}

func onReadOp(r *Replica, m *Message, _ *peer) {
	if !r.fromPrimary(m) {
		return
	}
	r.learnCommit(m.Commit)
	i := slices.IndexFunc(r.reads.questions, func(x question) bool { return x.nonce == m.Nonce || r.cfg.Defect == DefectAnyReadOp })
	switch {
	case i < 0:
		r.drop(NoteNonce)
	case r.applied < m.Commit && r.contiguous() < m.Commit:
		r.endQuestions(i+1, 0, ErrNotPrimary)
	default:
		r.endQuestions(i+1, m.Commit, nil)
	}
}

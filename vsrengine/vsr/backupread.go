package vsr

import (
	"slices"

	"github.com/diarchy/diarchy/internal/protocol/readquorum"
)

// Linearizable reads at a backup (D27). After the read has arrived, the backup asks its primary for the read index, and
// the nearest other voters whether they are still in the view (CheckView). Package readquorum counts the answers.
// With GetReadOp, the backup leaves that to the primary. It does so if the two are enough to confirm a view, and if
// the other voters are late. docs/internals/adr/0012-reads-at-followers.md has the proof.

// questions are the rounds of a backup that have no result yet. They all belong to the current view.
type questions struct {
	readquorum.Rounds[ID, question]
}

type question struct {
	token      uint64
	nonce      Nonce
	asksVoters bool   // it is a CheckView, not a GetReadOp
	askedAt    uint64 // when it was first sent
	sentAt     uint64 // when it was last sent
}

// ReadIndexAtBackup is ReadIndex for a member that follows a primary. Releases before feature level 4
// cannot decode the question, so the owner must know that no member runs one of them. The same holds for
// mayAskVoters and feature level 10. Without it, a learner and a backup among five voters need two round trips.
//
// The result is ErrNotPrimary if the view is not confirmed within SuspectTicksMax, or if this
// replica lacks entries up to the read index. The primary can then serve the read sooner.
func (r *Replica) ReadIndexAtBackup(token uint64, mayAskVoters bool) error {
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
	q := &r.reads.questions
	round := q.Begin(question{token: token, nonce: nonce, asksVoters: mayAskVoters && readGroup(r).Needs() > 0, askedAt: r.now})
	q.OnTerm(round, r.id, uint64(r.view))
	q.sendNewest(r)
	r.check()
	return nil
}

func readGroup(r *Replica) *readquorum.Group[ID] {
	return &readquorum.Group[ID]{Self: r.id, Leader: r.primary(), Term: uint64(r.view), Voters: r.voters}
}

func (q *questions) newest() *question { return &q.Open()[len(q.Open())-1].Value }

// sendNewest sends the newest question. Its answers serve the earlier ones too.
func (q *questions) sendNewest(r *Replica) {
	x := q.newest()
	x.sentAt = r.now
	if !x.asksVoters {
		x.send(r, GetReadOp, r.primary())
		return
	}
	x.send(r, CheckView, r.primary())
	x.send(r, CheckView, q.Nearest(readGroup(r))...)
}

func (x *question) send(r *Replica, kind Kind, to ...ID) {
	for _, id := range to {
		r.send(id, Message{Kind: kind, View: r.view, Nonce: x.nonce})
	}
}

// tick gives up old questions. It repeats the newest if that is due, and sends it to more members.
func (q *questions) tick(r *Replica) {
	old := 0
	for old < len(q.Open()) && r.now >= q.Open()[old].Value.askedAt+uint64(r.cfg.SuspectTicksMax) {
		old++
	}
	q.end(r, old, 0, ErrNotPrimary)
	if len(q.Open()) == 0 {
		return
	}
	x := q.newest()
	if r.now >= x.sentAt+r.backup.roundTrip+uint64(r.cfg.ResendTicks) {
		q.sendNewest(r)
	}
	if x.asksVoters {
		voters, askPrimary := q.Escalate(readGroup(r))
		x.send(r, CheckView, voters...)
		if askPrimary {
			x.send(r, GetReadOp, r.primary())
		}
	}
}

// end gives the n oldest questions their result.
func (q *questions) end(r *Replica, n int, op Op, err error) {
	for _, x := range q.Open()[:n] {
		r.out.Reads = append(r.out.Reads, Read{Token: x.Value.token, Op: op, Err: err})
	}
	q.Drop(n)
}

// endConfirmed gives the confirmed questions their result.
func (q *questions) endConfirmed(r *Replica) {
	for n, index := q.Confirmed(); n > 0; n, index = q.Confirmed() {
		if op := Op(index); r.applied < op && r.contiguous() < op {
			q.end(r, n, 0, ErrNotPrimary)
		} else {
			q.end(r, n, op, nil)
		}
	}
}

// answeredBy returns the number of the round that a message answers. If there is none, it drops the message.
func (q *questions) answeredBy(r *Replica, m *Message) (round uint64, ok bool) {
	anyNonce := r.cfg.Defect == DefectAnyReadOp && m.From == r.primary() || r.cfg.Defect == DefectAnyViewOK && m.From != r.primary()
	for i := range q.Open() {
		if x := &q.Open()[i]; x.Value.nonce == m.Nonce || anyNonce {
			return x.Number, true
		}
	}
	r.drop(NoteNonce)
	return 0, false
}

// onCheckView answers at once, on a backup and on a primary whose commit covers all earlier views and epochs.
// Any other primary treats the message as a GetReadOp.
func onCheckView(r *Replica, m *Message, p *peer) {
	switch {
	case p == nil || r.role != Voter:
		r.drop(NoteNotMember)
	case m.View < r.view && r.cfg.Defect == DefectLaterVoter:
		r.send(p.ID, Message{Kind: ViewOK, View: m.View, Nonce: m.Nonce})
	case m.View < r.view:
		r.drop(NoteEarlierView)
	case m.View > r.view:
		r.drop(NoteLaterView)
	case !r.isPrimary():
		r.send(p.ID, Message{Kind: ViewOK, View: r.view, Nonce: m.Nonce})
	case r.mayAnswerAlone():
		r.postponeRest()
		r.send(p.ID, Message{Kind: ViewOK, View: r.view, Commit: r.commit, Nonce: m.Nonce})
	default:
		onGetReadOp(r, m, p)
	}
}

func onGetReadOp(r *Replica, m *Message, p *peer) {
	switch {
	case p == nil:
		r.drop(NoteNotMember)
	case m.View < r.view:
		r.drop(NoteEarlierView)
	case m.View > r.view || !r.serving():
		r.drop(NoteNotPrimary)
	case r.confirmsWith(p) && r.mayAnswerAlone():
		r.postponeRest()
		r.sendReadOp(p.ID, m.Nonce, r.commit)
	case r.reads.len() >= r.cfg.ReadsMax:
		r.drop(NoteNotReady)
	default:
		r.reads.waiting = append(r.reads.waiting, read{asker: p.ID, nonce: m.Nonce})
		r.startRound()
	}
}

// mayAnswerAlone reports whether this primary may name the read index without a round of its own.
func (r *Replica) mayAnswerAlone() bool {
	return r.serving() && r.hasCommittedStart() && !r.hasReconfigure()
}

// confirmsWith reports whether every later view needs this primary or the given member.
func (r *Replica) confirmsWith(p *peer) bool {
	return p.Role == Voter && meetQuorum(len(r.voters)) <= 2 || r.cfg.Defect == DefectAnyTwo
}

func (r *Replica) sendReadOp(to ID, nonce Nonce, op Op) {
	r.send(to, Message{Kind: ReadOp, View: r.view, Commit: op, Nonce: nonce})
}

func onViewOK(r *Replica, m *Message, p *peer) {
	if m.From == r.primary() {
		onReadOp(r, m, p)
		return
	}
	q := &r.reads.questions
	if round, ok := q.answeredBy(r, m); ok {
		q.OnTerm(round, m.From, uint64(m.View))
		q.endConfirmed(r)
	}
}

// onReadOp handles the primary's answer: a ReadOp, or a ViewOK, which the voters must confirm. The answer is of this
// replica's view, and so of its epoch. So the primary has the same voters.
func onReadOp(r *Replica, m *Message, _ *peer) {
	if !r.fromPrimary(m) {
		return
	}
	r.learnCommit(m.Commit)
	q := &r.reads.questions
	round, ok := q.answeredBy(r, m)
	if !ok {
		return
	}
	grant := readquorum.Grant[ID]{Leader: m.From, Term: uint64(m.View), Index: uint64(m.Commit), Voters: r.voters, IsConfirmed: m.Kind == ReadOp}
	switch {
	case r.cfg.Defect == DefectNoVoterCheck:
		grant.IsConfirmed = true
	case r.cfg.Defect == DefectLearnerCounts && r.role == Learner:
		grant.Voters = append(slices.Clone(r.voters), r.id)
	}
	q.OnGrant(round, grant)
	q.endConfirmed(r)
}

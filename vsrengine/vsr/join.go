package vsr

import (
	"math"
	"slices"
)

// Joining: a replica with an empty disk waits until a group adds it.
//
// It cannot tell whether it is new, or a voter whose disk was wiped (D15). Such a voter must not
// join as a learner, because it would vote again when it learns of its earlier promotion. A late
// message or a deposed primary may still call it a learner. So it joins only with proof that no
// Reconfigure of the StartView's epoch was committed before this start:
//
//   - The StartView has a nonce of this start, and its log has no Reconfigure.
//   - A quorum of the voters has answered since this start, none from a later view.
//
// One of these voters would have acknowledged the Reconfigure, in that view or an earlier one, and
// the primary's log would then have it. The question is a Recovery, which every release answers.

// Joiner returns the first record of a replica that does not know its group yet. In this record,
// the replica is a learner and the only member. The replica joins a group when a primary treats it
// as a learner, in whatever epoch and view, and a quorum of the voters confirms that view.
func Joiner(id ID, name string) *Record {
	return &Record{Members: NewMembership(Member{id, Learner, name}), Virgin: true}
}

// admission is the state of a joiner that has a StartView, and waits for the voters to confirm it.
type admission struct {
	startView *Message // nil until a primary has answered
	nonce     Nonce
	confirmed []ID // the voters that were in that view or an earlier one after this start
}

// noEpoch marks a record that names no group.
const noEpoch = math.MaxUint64

func (r *Replica) epochOfRecord() uint64 {
	if r.isJoiner() {
		return noEpoch
	}
	return r.members.Epoch
}

// isJoiner reports whether this replica has not been in a group since its disk was formatted.
func (r *Replica) isJoiner() bool { return len(r.voters) == 0 }

// admit reports whether a joiner may adopt a StartView now. If not, it asks for what is missing.
func (r *Replica) admit(m *Message) bool {
	switch {
	case (m.Nonce == Nonce{} || m.Nonce != r.backup.nonce) && r.cfg.Defect != DefectLateJoin:
		r.drop(NoteNonce)
		r.askView(m.From, m.View)
		return false
	case m.Members.Role(r.id) == Voter:
		// Every new member begins as a learner. So this replica was a voter before, and has
		// lost its disk and the record of its votes.
		r.phase = Halted
		return false
	case r.cfg.Defect == DefectLateJoin:
		return true
	case m.Log.endsEpoch(m.View.Epoch()):
		r.drop(NoteNotReady) // the Reconfigure may be this replica's promotion, and may be committed
		return false
	}
	a := &r.admission
	if a.startView == nil || a.startView.View != m.View {
		*a = admission{nonce: r.nonce(), confirmed: []ID{m.From}}
	}
	a.startView = m
	if len(a.confirmed) < quorum(m.Members.Voters()) {
		r.askVoters()
		return false
	}
	return true
}

// endsEpoch reports whether the log ends with the Reconfigure of the given epoch.
func (l *Log) endsEpoch(epoch uint64) bool {
	h, _ := l.at(l.Head)
	return h != nil && h.Kind == KindConfig && h.View.Epoch() == epoch
}

// askVoters asks for the view of each voter that has not confirmed the StartView. The question
// names view 0, because a higher view than the voter's would start a view change.
func (r *Replica) askVoters() {
	a := &r.admission
	r.lastSentAt = r.now
	for _, x := range a.startView.Members.Members {
		if x.Role == Voter && !slices.Contains(a.confirmed, x.ID) {
			r.send(x.ID, Message{Kind: Recovery, Nonce: a.nonce})
		}
	}
}

func (r *Replica) tickAdmission() {
	if r.admission.startView != nil && r.now >= r.lastSentAt+uint64(r.cfg.ResendTicks) {
		r.askVoters()
	}
}

// onConfirmation counts a voter's answer to askVoters.
func onConfirmation(r *Replica, m *Message, _ *peer) {
	a := &r.admission
	switch {
	case a.startView == nil || m.Nonce != a.nonce:
		r.drop(NoteNonce)
	case m.View > a.startView.View:
		r.drop(NoteLaterView)
		*a = admission{} // the later view's primary will address this replica
	case slices.Contains(a.confirmed, m.From):
		r.drop(NoteUnwanted)
	default:
		a.confirmed = append(a.confirmed, m.From)
		if start := a.startView; len(a.confirmed) >= quorum(start.Members.Voters()) {
			r.adoptView(start)
		}
	}
}

// joinMembership adopts the configuration and view of the StartView by which this
// replica joins the group or returns to it. The log follows later, because the replica
// may need a snapshot first.
func (r *Replica) joinMembership(m *Message) {
	r.admission = admission{}
	r.adoptMembers(*m.Members)
	r.view = m.View
}

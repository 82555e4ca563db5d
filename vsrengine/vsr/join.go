package vsr

import "math"

// Joining: a replica with an empty disk waits until a group adds it.

// Joiner returns the first record of a replica that does not know its group yet. In this record,
// the replica is a learner and the only member. The replica joins a group when it gets a message
// from a primary that treats it as a member, in whatever epoch and view.
func Joiner(id ID, name string) *Record {
	return &Record{Members: NewMembership(Member{id, Learner, name}), Virgin: true}
}

// noEpoch marks a record that names no group.
const noEpoch = math.MaxUint64

func (r *Replica) epochOfRecord() uint64 {
	if len(r.voters) == 0 {
		return noEpoch
	}
	return r.members.Epoch
}

// isWiped reports whether a group counts this replica as a voter although it was never a
// learner of that group. Every new member begins as a learner, so such a replica was a
// voter before, and has lost its disk and the record of its votes (D15).
func (r *Replica) isWiped(m *Membership) bool {
	return r.phase == Retired && len(r.voters) == 0 && m.Role(r.id) == Voter
}

// joinMembership adopts the configuration and view of the StartView by which this
// replica joins the group or returns to it. The log follows later, because the replica
// may need a snapshot first.
func (r *Replica) joinMembership(m *Message) {
	r.adoptMembers(*m.Members)
	r.view = m.View
}

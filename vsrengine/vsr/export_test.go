package vsr

// LogAt returns one slot of a replica's log.
func (r *Replica) LogAt(op Op) (h Header, linked, present, damaged bool) {
	s := r.log.find(op)
	if s == nil {
		return Header{Op: op}, false, false, false
	}
	return s.Header, s.linked, s.present, s.damaged
}

// The sizes of quorums, for tests of their arithmetic.
var (
	Quorum     = quorum
	NackQuorum = nackQuorum
	MeetQuorum = meetQuorum
)

// Encode returns the body of the log entry that changes a group's membership to m.
func (m *Membership) Encode() []byte { return m.encode() }

// SetAheadMax lets a script show a replica that is very far behind.
func (r *Replica) SetAheadMax(n Op) { r.aheadMax = n }

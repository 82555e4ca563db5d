package vsr

import "fmt"

// A replica never gives up an entry that it knows to be committed (D25). Within the fault model no
// view asks for that. But if disks are put back to older images, a quorum can forget a committed
// entry, and this replica may have the last copy.
//
// A log that lacks such an entry is not proof of a loss yet. It may belong to a view that had ended
// before the entry was committed (A32). So the replica only refuses that log. It halts when the
// other entry is committed too: two committed entries for one op cannot be explained by any delay.

// Executed names an entry that a replica has executed. The owner stores the newest one from time to
// time and returns it in State. That needs no sync, and no order with other writes: every value
// stays true, and an old or missing one only makes the replica notice less.
type Executed struct {
	Epoch    uint64 // the replica's epoch at that time
	View     View   // in which the entry was first prepared
	Op       Op
	Checksum Checksum
}

// Executed returns the newest entry that this replica has executed, also before its last start, or
// a later one that its view record shows to be committed. Its Op is 0 if none is known.
func (r *Replica) Executed() Executed {
	if h := &r.appliedHeader; h.Op > r.executed.Op {
		return Executed{Epoch: r.members.Epoch, View: h.View, Op: h.Op, Checksum: h.Checksum}
	}
	return r.executed
}

// recallCommitted marks the entries that were known to be committed before this start: by the
// snapshot, by the view record or by State.Executed. After the last resort only the snapshot
// counts, because the operator has accepted the loss of any entry (D24).
func (r *Replica) recallCommitted(rec *Log, stored Executed) {
	r.markCommitted(r.appliedHeader.Op, r.appliedHeader.Checksum)
	op := min(rec.Commit, r.log.head)
	if r.logView.Epoch() != r.view.Epoch() {
		op = rec.Applied // rec.Commit may be from before a recovery, or from a new epoch whose entries are not here yet
	}
	r.rememberCommitted(op)
	if stored.Op > r.executed.Op && stored.Epoch/epochStep == r.members.Epoch/epochStep {
		r.executed = stored
		r.markCommitted(stored.Op, stored.Checksum)
	}
}

// rememberCommitted protects the log's entry at a committed op before it is executed.
func (r *Replica) rememberCommitted(op Op) {
	if s := r.log.find(op); s != nil && s.linked && op > max(r.applied, r.executed.Op) {
		r.executed = Executed{Epoch: r.members.Epoch, View: s.View, Op: op, Checksum: s.Checksum}
		r.markCommitted(op, s.Checksum)
	}
}

// markCommitted marks an entry and its ancestors, as far as the log has them.
func (r *Replica) markCommitted(op Op, sum Checksum) {
	for s := r.log.find(op); s != nil && sum != 0 && s.Checksum == sum && !s.committed; s = r.log.find(s.Op - 1) {
		s.committed, sum = true, s.Parent
	}
}

// differs reports whether this replica knows that another entry than the given one was committed at an op.
func (r *Replica) differs(op Op, sum Checksum) bool {
	if op == r.executed.Op && op != 0 {
		return sum != r.executed.Checksum
	}
	if s := r.log.find(op); s != nil && s.committed {
		return sum != s.Checksum
	}
	h := r.header(op)
	return h != nil && sum != h.Checksum
}

// contradicts reports whether an entry or its parent takes the place of a committed entry. The
// entry is from a log that is committed up to the given op. If that includes the place, the
// replica halts.
func (r *Replica) contradicts(h *Header, commit Op) bool {
	switch {
	case h.Checksum == 0:
		return false
	case r.differs(h.Op-1, h.Parent):
		r.dispute(h.Op-1, commit)
	case r.differs(h.Op, h.Checksum):
		r.dispute(h.Op, commit)
	default:
		return false
	}
	return true
}

// contradictsLog is contradicts for the log of a view, which may also be too short. The headers
// are its last ones. Below them, Begin can still show a difference: all later entries were first
// prepared in that view. A memory-mode group that starts from a snapshot has no such Begin.
func (r *Replica) contradictsLog(l *Log) bool {
	for i := range l.Headers {
		if r.contradicts(&l.Headers[i], l.Commit) {
			return true
		}
	}
	switch x := r.Executed(); {
	case l.Head < max(x.Op, r.applied):
		r.dispute(l.Head+1, 0)
	case l.Begin < x.Op && x.View != l.LogView && !r.cfg.Memory:
		r.dispute(x.Op, l.Commit)
	default:
		return false
	}
	return true
}

// contradictsView is contradictsLog for the log that a primary has sent.
func (r *Replica) contradictsView(m *Message) bool {
	l := m.Log
	return r.contradictsLog(&Log{LogView: m.View, Begin: l.Begin, Head: l.Head, Commit: l.Commit, Headers: l.linked()})
}

// contradictsChoice is contradictsLog for the log that a candidate has chosen. It counts nothing as
// committed, because c.commit may come from another log. The view does not begin then, and the next
// candidate's StartView decides.
func (r *Replica) contradictsChoice(c *logChoice) bool {
	l := Log{LogView: c.view, Begin: c.begin, Head: c.head, Headers: c.headers}
	if r.precedesRecovery(c.view) {
		l.Begin = l.Head // a survivor's log may end with a snapshot of a later view
	}
	return r.contradictsLog(&l)
}

// dispute records that a log lacks this replica's committed entry at an op. The replica halts if
// that log is committed up to the op, or if there is no other voter whose view could be later.
func (r *Replica) dispute(op, commit Op) {
	r.disputed = op
	if op <= commit || len(r.voters) == 1 && r.role == Voter {
		r.halt()
		r.contradicted = true
	}
}

// halt ends this replica's part in the protocol for good.
func (r *Replica) halt() {
	r.failReads()
	r.phase = Halted
	r.fetch = fetch{}
}

// disputeText describes a dispute for Status.Trouble.
func (r *Replica) disputeText() string {
	if r.contradicted {
		return fmt.Sprintf("the group's log no longer has op %d, which this replica knows to be committed", r.disputed)
	}
	return fmt.Sprintf("the leader's log lacks op %d, which this replica knows to be committed: it keeps the entry and does not follow this leader; "+
		"if that lasts, the group has lost the entry", r.disputed)
}

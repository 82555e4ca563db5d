package vsr

import "testing"

// aboveSnapshot returns a backup that has applied op 4 on top of a snapshot at op 3. Its journal has only op 4 and,
// if "damaged" is set, records for ops 1 to 3 whose headers are unreadable.
func aboveSnapshot(t *testing.T, damaged bool) (r *Replica, base Header) {
	t.Helper()
	idle := idleReplica(t, 2)
	base = Header{Checksum: 33, Parent: 22, Op: 3}
	st := State{
		Record:    &Record{Members: idle.members, Log: &Log{Head: 3, Commit: 4}},
		Snapshots: []Snapshot{{Header: base, Members: idle.members}},
		Slots:     []Slot{{Entry: Entry{Header: Header{Checksum: 44, Parent: 33, Op: 4}}}},
	}
	for op := Op(1); damaged && op <= 3; op++ {
		st.Slots = append(st.Slots, Slot{Entry: Entry{Header: Header{Op: op}}, Damaged: true})
	}
	r, err := New(idle.cfg, st)
	if err != nil || r.applied != 4 {
		t.Fatalf("it starts with %v", err)
	}
	return r, base
}

func TestUnknownEntriesBelowASnapshotAreNotLinked(t *testing.T) {
	r, _ := aboveSnapshot(t, true)
	if sum, known := r.sum(1); known {
		t.Errorf("op 1 has the checksum %d", sum)
	}
}

// Whatever the log has at a snapshot's op, the snapshot says which entry that is.
func TestSnapshotNamesItsLastEntry(t *testing.T) {
	for _, hasSlot := range []bool{false, true} {
		r, base := aboveSnapshot(t, hasSlot)
		if hasSlot {
			*r.log.at(3) = slot{Entry: Entry{Header: Header{Op: 3}}} // as a heal leaves it
		}
		r.Damaged(4, 44)
		r.Reapply(4)
		if h, claim := r.claim(3); h != base || claim&Linked == 0 || r.appliedHeader.Op == 3 && r.appliedHeader != base {
			t.Errorf("it describes op 3 as %+v, and takes %+v for applied", h, r.appliedHeader)
		}
	}
}

func TestExecutedEntryIsNotReplaced(t *testing.T) {
	r, _ := aboveSnapshot(t, false)
	known := Executed{Op: 4, Checksum: 55}
	r.executed = known
	if r.rememberCommitted(4); r.executed != known {
		t.Errorf("it now remembers %+v", r.executed)
	}
}

func TestOnlyReplicaAsksNobodyForRepairs(t *testing.T) {
	r, _ := aboveSnapshot(t, false)
	r.peers = nil
	r.Take()
	r.Damaged(4, 44)
	if r.repairDamage(); len(r.out.Send) > 0 {
		t.Errorf("it sends %+v", r.out.Send)
	}
}

// Only a replica that would refuse the snapshot changes its phase. A voter with an uncertain head must not vote in its
// own epoch, and one that can vote must stay able to.
func TestWhoPreparesForASnapshot(t *testing.T) {
	for name, row := range map[string]struct {
		id         ID
		phase      Phase
		laterEpoch bool
		role       Role // in that epoch
		want       Phase
	}{
		"a deposed primary":                       {1, Normal, false, Voter, ViewChange},
		"a former primary with an uncertain head": {1, RecoveringHead, false, Voter, RecoveringHead},
		"a backup":                                  {2, Normal, false, Voter, Normal},
		"a voter of a later epoch":                  {2, Normal, true, Voter, Normal},
		"the same with an uncertain head":           {2, RecoveringHead, true, Voter, Retired},
		"a learner of a later epoch":                {2, Normal, true, Learner, Retired},
		"a replica that the later epoch leaves out": {2, RecoveringHead, true, 0, RecoveringHead},
	} {
		r := idleReplica(t, row.id)
		r.phase = row.phase
		m := &Message{View: 2}
		if row.laterEpoch {
			m.View, m.Members = MakeView(1, 0), new(r.members.With(row.id, row.role, ""))
		}
		if r.prepareForSnapshot(m); r.phase != row.want {
			t.Errorf("%s is %s, want %s", name, r.phase, row.want)
		}
	}
}

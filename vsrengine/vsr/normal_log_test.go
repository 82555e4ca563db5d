package vsr

import (
	"errors"
	"slices"
	"testing"
)

// The tests in this file give one replica a log that a script could reach only after several
// faults, and then check one rule of normal operation.

// loggedReplica is a member of a group in view 0. Replica 1 is the primary, 2 and 3 are backups,
// and 4 is a learner.
type loggedReplica struct {
	*Replica
	entries []Entry // by op; the first one stands for the root
}

// newLoggedReplica returns a replica with so many durable entries. None of them is committed.
func newLoggedReplica(t *testing.T, id ID, ops int) *loggedReplica {
	t.Helper()
	cfg := DefaultConfig()
	cfg.ID, cfg.Seed = id, 1
	members := NewMembership(Member{ID: 1, Role: Voter}, Member{ID: 2, Role: Voter}, Member{ID: 3, Role: Voter}, Member{ID: 4, Role: Learner})
	core, err := New(cfg, State{Record: &Record{Members: members, Virgin: true}})
	if err != nil {
		t.Fatal(err)
	}
	r := &loggedReplica{core, []Entry{{Header: Header{Checksum: core.root}}}}
	for op := Op(1); op <= Op(ops); op++ {
		r.entries = append(r.entries, r.entryAt(op, KindUser, []byte("x")))
		r.log.extend(op)
		r.store(r.log.at(op), r.entries[op])
	}
	r.Persisted(r.issued)
	r.Take()
	return r
}

// entryAt returns an entry that follows the entry below the given op.
func (r *loggedReplica) entryAt(op Op, kind EntryKind, body []byte) Entry {
	h := Header{Op: op, Parent: r.entries[op-1].Checksum, First: Position(op), Count: 1, Kind: kind, Size: uint32(len(body)), BodyChecksum: BodySum(body)}
	h.Checksum = h.Sum(r.cfg.Seed)
	return Entry{h, body}
}

// rival returns another entry for an op.
func (r *loggedReplica) rival(op Op) Entry { return r.entryAt(op, KindUser, []byte("rival")) }

func (r *loggedReplica) receive(from ID, m Message) {
	m.From, m.To = from, r.id
	r.Step(&m)
}

func TestProposeChecksItsBatch(t *testing.T) {
	for _, c := range []struct {
		kind EntryKind
		size int
		want error
	}{
		{KindUser, 8, nil},
		{KindControl, 8, nil},
		{KindUser, 9, ErrTooLarge},
		{KindConfig, 8, ErrChange}, // only Change may propose these two
		{KindLearners, 8, ErrChange},
	} {
		r := newLoggedReplica(t, 1, 0)
		r.cfg.BatchBytesMax = 8
		if _, err := r.Propose(Batch{Kind: c.kind, Body: make([]byte, c.size)}); !errors.Is(err, c.want) {
			t.Errorf("%s of %d bytes: %v, want %v", c.kind, c.size, err, c.want)
		}
	}
}

func TestWhichReconfigureEndsTheEpoch(t *testing.T) {
	for _, c := range []struct {
		name      string
		membersOp Op
		want      bool
	}{
		{"above the present members", 4, true},
		{"at the op of the present members, which have superseded it", 5, false},
		{"below the present members", 6, false},
	} {
		// The log no longer has the op.
		r := Replica{log: newLog(6), members: Membership{Op: c.membersOp}, appliedHeader: Header{Op: 5, Kind: KindConfig}}
		if got := r.hasReconfigure(); got != c.want {
			t.Errorf("a Reconfigure %s: %t", c.name, got)
		}
	}
}

// A Reconfigure must begin the next epoch, and a change of learners must not.
func TestChangeMustFitItsKind(t *testing.T) {
	for _, c := range []struct {
		kind  EntryKind
		epoch uint64
		head  Op
	}{{KindConfig, 0, 0}, {KindConfig, 1, 1}, {KindConfig, 2, 0}, {KindLearners, 0, 1}, {KindLearners, 1, 0}} {
		r := newLoggedReplica(t, 2, 0)
		next := r.members
		next.Epoch = c.epoch
		r.receive(1, Message{Kind: Prepare, Op: 1, Entries: []Entry{r.entryAt(1, c.kind, next.encode())}})
		if r.log.head != c.head {
			t.Errorf("%s for epoch %d: the head is %d", c.kind, c.epoch, r.log.head)
		}
	}
}

// After the loss of its snapshot, a replica may not know the checksum of the last applied op. It
// must still accept the next entry.
func TestEntryAfterAnUnknownAppliedOp(t *testing.T) {
	r := newLoggedReplica(t, 2, 2)
	r.log.restart(2)
	r.applied, r.commit = 1, 1
	if !r.accept(r.entries[2], 1) {
		t.Error("the entry is refused")
	}
}

func TestLinkDown(t *testing.T) {
	for _, c := range []struct {
		name          string
		below         slot // at op 1
		rival         bool // op 2 has another parent
		applied       Op
		stays, linked bool
	}{
		{name: "the parent", stays: true, linked: true},
		{name: "the committed parent", below: slot{committed: true}, stays: true, linked: true},
		{name: "a superseded entry", rival: true},
		{name: "another committed entry (D25)", below: slot{committed: true}, rival: true, stays: true},
		{name: "another linked entry", below: slot{linked: true}, rival: true, stays: true, linked: true},
		{name: "an entry that a snapshot covers", rival: true, applied: 1, stays: true},
	} {
		r := newLoggedReplica(t, 2, 2)
		if c.below.Entry = r.entries[1]; c.rival {
			c.below.Entry = r.rival(1)
		}
		s := r.log.at(1)
		*s, r.applied = c.below, c.applied
		r.linkDown(2)
		if stays := s.Checksum == c.below.Checksum; stays != c.stays || s.linked != c.linked {
			t.Errorf("%s: stays %t, linked %t", c.name, stays, s.linked)
		}
	}
}

// An unlinked entry may be of a dead view. If it counted, the entry that replaces it would be
// acknowledged before it is durable.
func TestUnlinkedEntryIsNotAcknowledged(t *testing.T) {
	r := newLoggedReplica(t, 2, 2)
	r.log.at(2).linked, r.ack = false, 0
	if r.advanceAck(); r.ack != 1 {
		t.Errorf("acknowledges op %d", r.ack)
	}
}

func TestUnlinkedEntryIsNotSentAgain(t *testing.T) {
	r := newLoggedReplica(t, 1, 2)
	r.log.at(1).linked = false
	r.now += uint64(r.cfg.ResendTicks)
	r.resendPrepares()
	sent := r.Take().Send
	if len(sent) == 0 || slices.ContainsFunc(sent, func(m Message) bool { return m.Op != 2 }) {
		t.Errorf("sends %+v, want only op 2", sent)
	}
}

// The log was trimmed, and then the snapshot was lost.
func TestNothingIsFirmAboveALostSnapshot(t *testing.T) {
	r := newLoggedReplica(t, 2, 3)
	r.log.trim(3)
	r.firm = 0
	if firm := r.advanceFirm(); firm != 0 {
		t.Errorf("op %d is firm", firm)
	}
}

// The primary has ops 1 to 5, but does not know the checksums of ops 1 to 3.
func TestWhichAcknowledgementCounts(t *testing.T) {
	for _, c := range []struct {
		name       string
		op, commit Op
		rival      bool
		counts     bool
	}{
		{name: "of the primary's entry", op: 5, commit: 2, counts: true},
		{name: "of another entry", op: 5, commit: 2, rival: true},
		{name: "of an unknown entry below commit", op: 1, commit: 2, counts: true},
		{name: "of an unknown entry at commit", op: 2, commit: 2, counts: true},
		{name: "of an unknown entry above commit", op: 3, commit: 2},
		{name: "above the head, even if the op is committed", op: 6, commit: 6, rival: true},
	} {
		r := newLoggedReplica(t, 1, 5)
		for op := Op(1); op <= 3; op++ {
			r.log.at(op).linked = false
		}
		r.commit = c.commit
		e := r.rival(c.op)
		if !c.rival {
			e = r.entries[c.op]
		}
		r.receive(2, Message{Kind: PrepareOK, Op: c.op, Checksum: e.Checksum})
		if counts := r.peer(2).acked == c.op; counts != c.counts {
			t.Errorf("an acknowledgement %s: counts %t", c.name, counts)
		}
	}
}

// A PrepareOK replaces only another PrepareOK in the output. Otherwise a busy learner might never
// get its proof through.
func TestAcknowledgementKeepsAProof(t *testing.T) {
	r := newLoggedReplica(t, 4, 1)
	r.receive(1, Message{Kind: GetProof, Op: 1, Checksum: r.entries[1].Checksum})
	r.receive(1, Message{Kind: Prepare, Op: 1, Entries: r.entries[1:]})
	if got := r.Take().Promise; len(got) != 2 || got[0].Kind != Proof || got[1].Kind != PrepareOK {
		t.Errorf("promises %+v, want a Proof and a PrepareOK", got)
	}
}

// D25: before its restart, the replica executed an entry at op 2 that never became durable. Now the
// group commits the entry that its log still has there. The replica halts, and says nothing more.
func TestHaltInsteadOfExecutingAnotherEntry(t *testing.T) {
	for name, id := range map[string]ID{"primary": 1, "backup": 2} {
		r := newLoggedReplica(t, id, 2)
		r.executed = Executed{Op: 2, Checksum: r.rival(2).Checksum}
		if r.isPrimary() {
			// It would tell of the commit, and then hand over.
			r.cfg.LargeCommit = 1
			if err := r.Transfer(2); err != nil {
				t.Fatal(err)
			}
			r.receive(2, Message{Kind: PrepareOK, Op: 2, Checksum: r.entries[2].Checksum, Seq: 2})
		} else {
			// It would acknowledge the repeated Prepare.
			r.receive(1, Message{Kind: Prepare, Op: 1, Commit: 2, Entries: r.entries[1:2]})
		}
		if out := r.Take(); r.phase != Halted || r.applied != 1 || len(out.Send)+len(out.Promise) > 0 {
			t.Errorf("the %s is %s, has applied %d, and sends %+v and %+v", name, r.phase, r.applied, out.Send, out.Promise)
		}
	}
}

// Op 2 is old enough to leave memory.
func TestWhichBodiesLeaveMemory(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*loggedReplica)
		stays  bool
	}{
		{"a durable entry", func(*loggedReplica) {}, false},
		{"the last durable entry", func(r *loggedReplica) { r.durable = r.log.at(2).ticket }, false},
		{"the first entry of a trimmed log", func(r *loggedReplica) { r.log.trim(2) }, false},
		{"an entry that is being written", func(r *loggedReplica) { r.durable = r.log.at(1).ticket }, true},
		{"an entry in memory mode, which has no other copy", func(r *loggedReplica) { r.cfg.Memory = true }, true},
		{"a Reconfigure, which the core decodes", func(r *loggedReplica) { r.log.at(2).Kind = KindConfig }, true},
		{"a change of learners, which the core decodes", func(r *loggedReplica) { r.log.at(2).Kind = KindLearners }, true},
	} {
		r := newLoggedReplica(t, 2, 70)
		r.applied = 70
		c.change(r)
		r.freeBodies()
		if stays := r.log.at(2).Body != nil; stays != c.stays {
			t.Errorf("%s: stays %t", c.name, stays)
		}
	}
}

func TestBodiesInMemoryAreBoundedInBytes(t *testing.T) {
	for size, want := range map[uint32]int{1: 64, 1 << 20: 16, 8 << 20: 2, 8<<20 + 1: 1, 31 << 20: 0} {
		r := newLoggedReplica(t, 2, 70)
		r.applied = 70
		for op := Op(2); op <= 70; op++ {
			r.log.at(op).Size = size
		}
		r.freeBodies()
		kept := 0
		for op := Op(2); op <= 70; op++ {
			if r.log.at(op).Body != nil {
				kept++
			}
		}
		if kept != want {
			t.Errorf("%d bodies of %d bytes stay, want %d", kept, size, want)
		}
	}
}

func TestArenaKeepsNoLargeBody(t *testing.T) {
	for size, want := range map[int]int{256 << 10: 1, 256<<10 + 1: 0} {
		var r Replica
		if got := r.entry(Entry{Body: make([]byte, size)}); len(got[0].Body) != size || len(r.arena) != want {
			t.Errorf("after a body of %d bytes, the arena has %d entries", size, len(r.arena))
		}
	}
}

package vsr

import (
	"math"
	"math/rand/v2"
	"slices"
)

// Start: how a replica rebuilds its state from the disk (D3, D4, D8).

// New returns a replica with the state found on disk. New may already produce output: call
// Take. If New returns an error, the replica must not take part, and nothing was written.
// The caller itself must load the newest of State.Snapshots into the state machine, because
// Output.Install names only snapshots that the replica receives later. If State.Snapshots is
// empty, the state machine starts with an empty state.
func New(cfg Config, st State) (*Replica, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	if st.Record == nil {
		return nil, ErrWiped
	}
	r := &Replica{
		cfg: cfg, id: cfg.ID, rng: rand.New(rand.NewPCG(cfg.Jitter, uint64(cfg.ID))),
		root: nonzero(cfg.Seed), nextPosition: 1, incarnation: st.Incarnation, log: newLog(1), aheadMax: aheadMax,
	}
	r.adoptMembers(st.Record.Members)
	if r.role == 0 {
		return nil, ErrRemoved
	}
	r.view = st.Record.View
	r.recordEpoch = r.epochOfRecord()
	r.backup.heardAt, r.backup.suspectAfter = 0, r.suspectTicks()
	var err error
	switch {
	case st.Record.Virgin:
		r.startVirgin(&st)
	case r.isJoiner():
		r.phase = Retired
	case cfg.Memory:
		r.recovery.stamp = r.view
		if cfg.Defect == DefectAmnesia {
			r.recovery.stamp = 0
		}
		r.startRecovery()
	default:
		err = r.startFromDisk(&st)
	}
	if err != nil {
		return nil, err
	}
	r.check()
	return r, nil
}

// startVirgin starts a replica for the first time. It removes the mark on disk which says
// that the replica has never run. From then on, an empty log at start means lost data.
func (r *Replica) startVirgin(st *State) {
	r.booting = true
	r.prim.startViewSent = true
	r.prim.stalledSince = r.now
	switch {
	case r.role == Voter && len(r.voters) == 1:
		r.logView = r.view
		r.startFromSnapshot(st)
	case r.view > 0, r.isJoiner():
		r.phase = Retired // the group is already running, so its log is not empty: wait until a primary sends it
	}
	r.writeRecord(&Log{LogView: r.logView, First: 1, Intact: true})
}

func (r *Replica) startFromDisk(st *State) error {
	rec := r.load(st)
	if len(r.voters) == 1 && r.role == Voter && r.journalDamaged && r.hasLostEntries() {
		return ErrNoCopy
	}
	r.recallCommitted(rec, st.Executed)
	r.resume(rec)
	return nil
}

// load restores the log from the journal. It returns the Log of the view record.
func (r *Replica) load(st *State) *Log {
	rec := st.Record.Log
	if rec == nil {
		rec = &Log{LogView: r.view, First: 1, Intact: true}
	}
	r.logView = rec.LogView
	r.commit = rec.Commit
	r.beginHead = rec.Begin
	r.headUncertain, r.journalDamaged = st.Unplaced, st.Unplaced
	r.snapshots = slices.DeleteFunc(slices.Clone(st.Snapshots), func(s Snapshot) bool { return !s.wellFormed() })
	if n := len(r.snapshots); n > 0 {
		s := &r.snapshots[n-1]
		r.applied, r.nextPosition, r.appliedHeader, r.bodiesFreed = s.Header.Op, s.Next, s.Header, s.Header.Op
		if s.Members.Epoch == r.members.Epoch && s.Members.Op > r.members.Op && s.Members.Role(r.id) != 0 {
			r.adoptMembers(s.Members)
		}
	}
	r.readSlots(rec, st.Slots)
	if st.SnapshotDamaged && lowestOp(st.Slots) > r.applied+1 {
		r.journalDamaged = true // the entries were deleted because of a snapshot that is now lost
	}
	if s := r.snapshots; len(s) > 0 {
		last := s[len(s)-1]
		r.commit = max(r.commit, last.Header.Op)
		if last.Header.Op > r.log.head {
			r.log.restart(last.Header.Op + 1)
		}
		r.dropUnchained(last.Header.Op, last.Header.Checksum)
	}
	return rec
}

// lowestOp returns the lowest op with a record in the journal.
func lowestOp(found []Slot) Op {
	low := Op(math.MaxUint64)
	for i := range found {
		if found[i].Op != 0 {
			low = min(low, found[i].Op)
		}
	}
	return low
}

// hasLostEntries reports whether an entry above the snapshot cannot be read.
func (r *Replica) hasLostEntries() bool {
	if r.headUncertain && r.view == r.logView { // if view is later than logView, the record says where the log ends
		return true
	}
	for op := r.applied + 1; op <= r.log.head; op++ {
		if s := r.log.at(op); s.damaged || !s.present {
			return true
		}
	}
	return false
}

// readSlots decides which entries in the journal belong to the log of logView (D3):
//
//   - the entries that the view record names,
//   - entries with higher ops, if they were first prepared in logView,
//   - entries with lower ops, if the chain of parents leads down to them.
//
// Entries below a missing entry stay unlinked until a repair shows whether they belong to the
// log.
func (r *Replica) readSlots(rec *Log, found []Slot) {
	r.log = newLog(r.firstOp(rec, found))
	r.log.extend(max(rec.Head, r.log.first-1))
	if r.cfg.Defect == DefectSlotByView {
		found = slotsByView(found, rec)
	}
	for i := range rec.Headers {
		h := &rec.Headers[i]
		if s := r.log.find(h.Op); s != nil && h.Checksum != 0 && rec.Claims[i]&Linked != 0 {
			s.Entry, s.linked = Entry{Header: *h}, true
		}
	}
	for i := range found {
		r.readSlot(rec, &found[i])
	}
	for i := range found {
		if found[i].Checksum == 0 && found[i].Op > r.log.head {
			r.headUncertain = true // the damaged record is above every known op, so the head is uncertain
		}
	}
	for op := r.log.head; op >= r.log.first && op > r.applied; op-- {
		if s := r.log.at(op); s.linked {
			r.trackChange(&s.Header)
			r.linkDown(op)
		}
	}
	r.linkApplied()
}

// firstOp returns the first op of the log. It is the lowest op in the journal, or the op after
// the newest snapshot if that is lower.
func (r *Replica) firstOp(rec *Log, found []Slot) Op {
	first := r.applied + 1
	for i := range found {
		if op := found[i].Op; op != 0 {
			first = min(first, op)
		}
	}
	return max(first, 1)
}

func (r *Replica) readSlot(rec *Log, f *Slot) {
	if f.Damaged {
		r.journalDamaged = true
	}
	if f.Op == 0 {
		r.headUncertain = true
		return
	}
	if f.Op > rec.Head && f.Checksum != 0 {
		if f.View != rec.LogView || r.view != rec.LogView {
			return // an entry of another view, which is not part of this log
		}
		r.log.extend(max(f.Op, r.log.head))
	}
	s := r.log.find(f.Op)
	if s == nil || f.Checksum == 0 {
		return
	}
	switch {
	case s.linked && s.Checksum == f.Checksum:
		r.fillSlot(s, f)
	case f.Op > rec.Head:
		r.fillSlot(s, f)
		s.linked = true
	case !s.linked && !f.Damaged:
		if s.Checksum != 0 && s.Checksum != f.Checksum {
			r.spares = append(r.spares, s.Entry)
		}
		*s = slot{Entry: f.Entry, present: true}
	}
}

func (r *Replica) fillSlot(s *slot, f *Slot) {
	if f.Damaged {
		if !s.usable() {
			s.Entry, s.present, s.damaged = Entry{Header: f.Header}, true, true
		}
		return
	}
	s.Entry, s.present, s.damaged = f.Entry, true, false
}

// linkApplied links the entries that chain to the newest snapshot, so that peers can get them, and
// unlinks the others. The snapshot may be from a later view than the record, and may have replaced them.
func (r *Replica) linkApplied() {
	if len(r.snapshots) == 0 {
		return
	}
	last := r.snapshots[len(r.snapshots)-1].Header
	if s := r.log.find(last.Op); s != nil && s.Checksum != last.Checksum {
		*s = slot{Entry: Entry{Header: last}}
	}
	want := last.Checksum
	for s := r.log.find(last.Op); s != nil; s = r.log.find(s.Op - 1) {
		s.linked = want != 0 && s.Checksum == want
		want = 0
		if s.linked {
			want = s.Parent
		}
	}
}

// resume continues in the view of the record. If this replica is that view's primary, it
// hands over to another voter, or begins the next view itself if it is the only voter. If the
// replica was in a view change, it sends the same DoViewChange again (A19). If it does not know
// where its log ends, it first asks the other voters.
func (r *Replica) resume(rec *Log) {
	if r.view > r.logView && r.role == Learner {
		r.phase = Retired // this replica was added to the group, but no primary has contacted it yet
		return
	}
	if r.view > r.logView {
		r.phase = ViewChange
		r.vc.log = rec
		if r.cfg.Defect == DefectTwoLogs {
			r.vc.log = r.describeLog()
		}
		r.vc.failedViews = 1
		r.vc.timeoutTicks = uint64(r.cfg.ViewChangeTicks) + r.jitter(uint64(r.cfg.ViewChangeTicks))
		r.persistedViewChange()
		return
	}
	r.ack = min(r.commit, r.log.head)
	if r.headUncertain && len(r.voters) > 1 {
		r.phase = RecoveringHead
		r.askAllForView()
		return
	}
	if r.isPrimary() && r.cfg.Defect != DefectAbdicatedStartView {
		r.phase = Normal
		if len(r.voters) == 1 {
			r.enterView(r.view + 1)
			return
		}
		r.handOver(r.nextLiveView())
		return
	}
	r.phase = Normal
	r.prim.stalledSince = r.now
	r.prim.startViewSent = true // a primary gets here only if a test has planted a Defect
	r.applyCommitted()
	r.acknowledge()
}

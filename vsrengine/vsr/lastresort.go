package vsr

import (
	"errors"
	"fmt"
)

// The last resort (D24): a majority of the voters is lost for ever, and an operator
// lets the survivors continue with the data they have. The survivors enter a new epoch, whose
// number is the next multiple of epochStep. Each membership change raises the epoch by 1 at most.
// So the new epoch is higher than all old ones, even those that the survivors have not heard of.
// Replicas drop messages of lower epochs.

// ErrNothing says that a replica has no data from which a group could be recovered.
var ErrNothing = errors.New("vsr: this replica has no data to recover")

// epochStep is the distance between recovery epochs. It is so large that survivors from
// neighbouring epochs choose the same recovery epoch.
const epochStep = 1 << 16

// isRecoveryEpoch reports whether an epoch was begun by a recovery.
func isRecoveryEpoch(epoch uint64) bool { return epoch > 0 && epoch%epochStep == 0 }

func nextRecoveryEpoch(epoch uint64) (uint64, error) {
	next := (epoch | (epochStep - 1)) + 1
	if next >= 1<<(64-counterBits) {
		return 0, fmt.Errorf("vsr: epoch %d: no epoch is left for a recovery", epoch)
	}
	return next, nil
}

// ErrUnreadable says that damage has left a group's only survivor without any data.
var ErrUnreadable = errors.New("vsr: this replica has no readable snapshot, and the beginning of its log is damaged or gone: " +
	"it has nothing to continue from; recover on another survivor, or restore a backup")

// Recovered returns the record with which a survivor starts as one of these members.
// Each survivor builds its own record from its own disk, and all must name the same
// members. Every voter must take part in the view change that begins the epoch. The
// longest log of the latest view wins.
func Recovered(st *State, members []Member, pipelineMax int) (*Record, error) {
	if err := checkRecoverable(st); err != nil {
		return nil, err
	}
	m, err := recoveredMembership(st, members)
	if err != nil {
		return nil, err
	}
	r, guessed := loadSurvivor(st, pipelineMax)
	if m.Voters() == 1 && r.contiguous() == 0 && (r.log.head > 0 || r.journalDamaged || st.SnapshotDamaged) {
		return nil, ErrUnreadable
	}
	// Other survivors can fill a gap only near the head, because a DoViewChange describes no more.
	// Guessed entries must not count as part of the log of LogView, which may have replaced them.
	if whole := r.contiguous(); whole < r.log.head && (m.Voters() == 1 || guessed || whole+Op(pipelineMax) < r.log.head) {
		r.logView, r.beginHead = r.contributedView(), whole
		r.log.cut(whole)
	}
	return &Record{View: MakeView(m.Epoch, 0), Log: r.describeLog(), Members: m}, nil
}

// Contribution is the part of a survivor's log that needs no entry from another replica.
type Contribution struct {
	View View     // with Last, it ranks the survivors' logs
	Last Position // the position of its last command; 0 if there is none
	// Beyond counts the ops after this part. The first of them is damaged or missing.
	Beyond Op
	// EndUnknown says that the log may have had more ops than that.
	EndUnknown bool
}

// Contributed returns what a replica contributes to a recovery. Recovered must have accepted st.
func Contributed(st *State, pipelineMax int) Contribution {
	r, _ := loadSurvivor(st, pipelineMax)
	whole := r.contiguous()
	c := Contribution{View: r.contributedView(), Beyond: r.log.head - whole, EndUnknown: r.headUncertain && r.view == r.logView}
	if whole > 0 {
		h, _ := r.claim(whole)
		c.Last = h.Next() - 1
	}
	return c
}

// loadSurvivor returns a replica that only describes the log on a disk. Its commit is that of the
// entries that it holds: the committed ops above a gap may be lost. The entries that only linkUp
// links do not count as committed, because a later view may have replaced them. The result
// "guessed" says whether there are any.
func loadSurvivor(st *State, pipelineMax int) (r *Replica, guessed bool) {
	r = &Replica{cfg: Config{PipelineMax: pipelineMax}, log: newLog(1), nextPosition: 1, view: st.Record.View}
	r.adoptMembers(st.Record.Members)
	r.load(st)
	proven := r.contiguous()
	r.commit = min(max(r.commit, r.log.head-min(r.log.head, Op(pipelineMax))), proven)
	r.linkUp()
	return r, r.contiguous() > proven
}

// contributedView returns the LogView of the log below its first gap. If there is a gap, this is
// the view of the entry before it, so that another survivor's log with a higher LogView wins.
func (r *Replica) contributedView() View {
	if whole := r.contiguous(); whole < r.log.head {
		h, _ := r.claim(whole)
		return h.View
	}
	return r.logView
}

// linkUp marks the entries that follow the last applied one as linked, which means that they
// belong to the log's hash chain. It stops at the first entry that is missing or contradicts
// the chain. When a replica starts, the entries below a missing entry are not linked (see
// readSlots). Normally they are linked when a peer has supplied the missing entry. During a
// recovery, perhaps no peer has this entry.
func (r *Replica) linkUp() {
	for op := r.applied + 1; op <= r.log.head; op++ {
		s, up := r.log.at(op), r.log.find(op+1)
		if s.linked && s.usable() {
			continue
		}
		if !s.linked && !r.follows(s) && !r.takeFollower(s, op) || !s.usable() {
			return
		}
		if up != nil && up.linked && up.Parent != s.Checksum {
			return
		}
		s.linked = true
	}
}

// follows reports whether the parent of a slot's entry is the entry of the op before it. For
// op 1, this is always true: its parent is a constant of the group.
func (r *Replica) follows(s *slot) bool {
	sum, ok := r.sum(s.Op - 1)
	return s.usable() && (s.Op == 1 || ok && s.Parent == sum)
}

func (r *Replica) takeFollower(s *slot, op Op) bool {
	for i := range r.spares {
		if x := (slot{Entry: r.spares[i], present: true}); x.Op == op && r.follows(&x) {
			*s = x
			return true
		}
	}
	return false
}

// RecoveredInMemory returns the record with which the only survivor of a memory-mode
// group starts from its newest snapshot.
func RecoveredInMemory(st *State, only Member) (*Record, error) {
	if err := checkRecoverable(st); err != nil {
		return nil, err
	}
	switch {
	case len(st.Snapshots) > 0:
	case st.SnapshotDamaged:
		return nil, ErrUnreadable
	default:
		return nil, fmt.Errorf("%w: in memory mode only snapshots are stored, and it has none; "+
			"if no other replica has one, destroy the group and create it again", ErrNothing)
	}
	m, err := recoveredMembership(st, []Member{only})
	if err != nil {
		return nil, err
	}
	return &Record{View: MakeView(m.Epoch, 0), Members: m, Virgin: true}, nil
}

func checkRecoverable(st *State) error {
	switch {
	case st.Record == nil:
		return ErrWiped
	case st.Record.Virgin, st.Record.Members.Voters() == 0:
		return fmt.Errorf("%w: it was never in a group", ErrNothing)
	}
	return nil
}

// recoveredMembership returns the first configuration of a recovery epoch. Its Lineage is a
// hash of this configuration alone and not of the earlier ones, because the survivors may
// disagree about those. Its Op is 0, because the group's log may now end before the last
// change, and later changes must have a higher op.
func recoveredMembership(st *State, members []Member) (Membership, error) {
	old := &st.Record.Members
	for i := range st.Snapshots {
		if s := &st.Snapshots[i].Members; s.newer(old) {
			old = s
		}
	}
	epoch, err := nextRecoveryEpoch(old.Epoch)
	if err != nil {
		return Membership{}, err
	}
	m := NewMembership(members...)
	m.Epoch = epoch
	m.Lineage = m.lineage(0)
	for _, x := range old.Members {
		m.Previous = append(m.Previous, x.ID)
	}
	if !m.wellFormed() {
		return Membership{}, ErrChange
	}
	return m, nil
}

// precedesRecovery reports whether a view is older than the recovery that began the
// current epoch. As long as the logs of all replicas are from older views, no view of the
// current epoch has begun.
func (r *Replica) precedesRecovery(v View) bool {
	return isRecoveryEpoch(r.members.Epoch) && v.Epoch() < r.members.Epoch
}

// chooseForRecovery does the work of the method "choose" while a group is being recovered.
// Every voter must send its log, because nobody else can supply missing entries. An op that
// nobody holds is lost. Nacks do not count here. A nack is a voter's proof that it never
// acknowledged an op, and normally enough nacks show that the op was not committed. After the
// loss of a majority they do not show this: the voters that acknowledged the op may be gone.
func (c *logChoice) chooseForRecovery(r *Replica) bool {
	if c.n < len(r.voters) {
		return false
	}
	p := Op(r.cfg.PipelineMax)
	for _, l := range c.logs[:c.n] {
		c.commit = max(c.commit, l.heldCommit(p))
	}
	for _, l := range c.logs[:c.n] {
		if l.Head >= c.commit && (l.LogView > c.view || l.LogView == c.view && l.Head > c.head) {
			c.view, c.head = l.LogView, l.Head
		}
	}
	low := c.describe(p)
	for op := max(c.commit, low); op <= c.head; op++ {
		h := &c.headers[op-low]
		if h.Checksum == 0 {
			*h = c.substitute(op, low, p)
		}
		if op > c.commit && (!c.heldByAny(op, h.Checksum) || c.breaksChain(op, low)) {
			c.head, c.headers = op-1, c.headers[:op-low]
		}
	}
	return true
}

// breaksChain reports whether the chosen header of an op names another parent than the header below it.
// That one may be a substitute from a snapshot of a later view.
func (c *logChoice) breaksChain(op, low Op) bool {
	return op > low && c.headers[op-1-low].Checksum != c.headers[op-low].Parent
}

// heldCommit returns the highest op that the log proves committed and holds without a gap. Op n
// is prepared only after op n-p was committed (p is PipelineMax).
func (l *Log) heldCommit(p Op) Op {
	return max(l.Snapshot, l.Applied, min(max(l.Commit, l.Head-min(l.Head, p)), l.Contiguous))
}

// substitute is for an op whose header the chosen log has lost. It returns the header that a log
// of an earlier view has for this op, if that entry is committed or continues the chosen log.
// Otherwise the result has only the op.
func (c *logChoice) substitute(op, low, p Op) Header {
	found, view := Header{Op: op}, View(0)
	if op > c.commit && op < c.head && c.headers[op+1-low].Checksum != 0 {
		return found // the next entry names its parent, and no log has that
	}
	for _, l := range c.logs[:c.n] {
		h, _ := l.at(op)
		if h == nil || op > l.Contiguous || l.LogView < view {
			continue
		}
		if op <= l.heldCommit(p) || op > c.commit && (op == 1 || op > low && h.Parent == c.headers[op-1-low].Checksum) {
			found, view = *h, l.LogView
		}
	}
	return found
}

// entryPrecedesRecovery reports whether an entry was prepared before the recovery. Such an
// entry is kept even if only one voter has it, because nacks do not count against it.
func (r *Replica) entryPrecedesRecovery(h *Header) bool {
	return h.Checksum != 0 && r.precedesRecovery(h.View)
}

// heldByAny reports whether one of the received logs holds an entry.
func (c *logChoice) heldByAny(op Op, sum Checksum) bool {
	for _, l := range c.logs[:c.n] {
		if sum != 0 && l.holds(op, sum) {
			return true
		}
	}
	return false
}

// startFromSnapshot makes a memory-mode replica start from its newest snapshot instead of
// an empty state. The log is lost, so this is safe only for the last survivor of a group.
func (r *Replica) startFromSnapshot(st *State) {
	if n := len(st.Snapshots); r.cfg.Memory && n > 0 && st.Snapshots[n-1].wellFormed() {
		s := st.Snapshots[n-1]
		r.snapshots = []Snapshot{s}
		r.rebaseLog(&s)
	}
}

package digests

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// machinesKept bounds Record.Machines. A replay meets only those since the last snapshot, and each upgrade asks for one.
const machinesKept = 8

// A Record is the part of an Audit that outlives the replica's process. Its values are never modified in place.
type Record struct {
	// Machines has the builds that have run the log, the newest last.
	Machines []Machine `json:"machines"`
	// Found is nil if there is nothing to report. FoundAt is the position at which it was found.
	Found   *service.Replay `json:"found,omitempty"`
	FoundAt engine.Position `json:"found_at,omitempty"`
	Origin  Origin          `json:"origin,omitzero"`
}

// A Machine is the build of a machine, with that machine's name in the log.
type Machine struct {
	Name string `json:"name"`
	service.Build
}

// Equal reports whether two records have the same content.
func (r Record) Equal(o Record) bool {
	same := r.Found == o.Found || r.Found != nil && o.Found != nil && *r.Found == *o.Found
	return same && r.FoundAt == o.FoundAt && r.Origin == o.Origin && slices.Equal(r.Machines, o.Machines)
}

// with returns a list in which a machine has a build.
func with(list []Machine, m Machine) []Machine {
	if slices.Contains(list, m) {
		return list
	}
	list = slices.DeleteFunc(slices.Clone(list), func(old Machine) bool { return old.Name == m.Name })
	return append(list[max(0, len(list)-machinesKept+1):], m)
}

// An Audit compares one replica with the past: its machine's build with the one that ran the log, and its digests
// with those in the log. Unlike State, it differs between replicas.
//
// A build that differs from the record is on probation, until the replay has passed all that the former build can
// have executed. It is then recorded, unless the replay has differed. So the record still has the former build when
// that is put back, and the next replay finds nothing.
type Audit struct {
	Record

	// The other fields are about the present replay.
	start     Start
	met       []Machine
	probation *service.BuildChange // nil unless a build is on probation
	agreed    uint64               // the last command after which the digests were the same
	former    uint64               // the last command that the former build can have executed
	reached   bool                 // the replay has come to start.End, and "former" is final
}

// A Start says where a replay starts.
type Start struct {
	// Number, Epoch and Marked are those of the snapshot. Foreign is true if it has just come from another replica.
	Number  uint64
	Epoch   engine.Position
	Marked  uint64
	Foreign bool
	// Snapshot is its position. StoredTo is that of a durable machine's own data, if the replay uses that.
	Snapshot, StoredTo engine.Position
	// End is a position after which no earlier machine of this replica has executed anything.
	End engine.Position
}

// Begin is called before each replay. It forgets a difference, unless the snapshot has that too: the replay will
// find it again, if it is still there.
func (a *Audit) Begin(s Start) {
	*a = Audit{Record: a.Record, start: s}
	a.Origin.load(s)
	a.FoundAt = min(a.FoundAt, s.End) // a recovery may have cut the log, and one in memory is gone
	if f := a.Found; f.HasDiffered() && (f.Rewrites() || f.Differs > s.Number || s.Foreign) {
		a.Found, a.FoundAt = nil, 0
	}
}

// Meet is called for each machine that the replica runs, with the position at which it became the group's.
func (a *Audit) Meet(m Machine, since engine.Position) {
	a.met = with(a.met, m)
	isUpgrade := since > a.start.End
	if isUpgrade && !a.Found.HasDiffered() {
		a.Found, a.FoundAt = nil, 0
	}
	switch i := slices.IndexFunc(a.Machines, func(old Machine) bool { return old.Name == m.Name }); {
	case i < 0 || isUpgrade:
		a.Machines = with(a.Machines, m)
	case a.Machines[i] != m && !a.Holds():
		a.probation = &service.BuildChange{Was: a.Machines[i].Build, Now: m.Build}
		a.Origin.changeBuild(a.start)
	case a.probation == nil && i == len(a.Machines)-1: // the former build may have been put back
		a.Origin.Changing = false
	}
}

// OnProbation reports whether Conclude has yet to be called.
func (a *Audit) OnProbation() bool { return a.probation != nil }

// Holds reports whether the replica must not serve yet, because a difference would forbid it.
func (a *Audit) Holds() bool { return a.probation != nil && a.probation.IsNewProgram() }

// Check compares the replica's digest with those in a comparison at a position. Call it before State.FindDivergent.
//
// The digest is as it was if it is the majority's, or the one that this replica itself has reported. If only the
// latter holds, the replica has diverged, which FindDivergent finds.
func (a *Audit) Check(d *State, c *Comparison, self engine.NodeID, at engine.Position) {
	own, has := d.DigestAt(c.Number)
	fromSnapshot := c.Epoch == a.start.Epoch && c.Number <= a.start.Marked
	if !has || fromSnapshot || c.Epoch != d.Epoch || c.Number <= d.Judged || d.ignores(self, c.Number) || len(a.met) == 0 {
		return
	}
	right, decided, _ := d.majority(c)
	i := slices.IndexFunc(c.members, func(m memberDigest) bool { return m.node == self && m.word == digestKnown })
	switch {
	case decided && own == right, i >= 0 && own == c.members[i].digest:
		a.agreed = c.Number
	case !decided && i < 0:
	case !a.Found.HasDiffered(), a.Holds() && !a.Found.Rewrites():
		now := a.met[len(a.met)-1].Build
		found := &service.Replay{BuildChange: service.BuildChange{Was: now, Now: now}, Agreed: a.agreed, Differs: c.Number}
		if a.probation != nil {
			found.BuildChange = *a.probation
		}
		a.Found, a.FoundAt = found, at
	}
}

// Advance notes that the replay has come to a position and a command.
func (a *Audit) Advance(at engine.Position, number uint64) {
	if !a.reached {
		a.former, a.reached = number, at >= a.start.End
	}
}

// Conclude ends a probation if the replay, which is at a position, has passed all that the former build can have
// executed. It gets the present end of the log, which a leader may have cut since the start.
//
// Unless the digests cover the machine's state, equal ones do not clear a new program: a timer may have charged another fee.
func (a *Audit) Conclude(at, last engine.Position, coversState bool) (ended bool) {
	if a.probation == nil || at < min(a.start.End, last) {
		return false
	}
	if !a.Found.HasDiffered() {
		a.recordBuilds()
		answersOnly := !coversState && a.agreed > 0 && a.probation.IsNewProgram()
		if a.agreed < a.former || answersOnly {
			a.Found, a.FoundAt = &service.Replay{BuildChange: *a.probation, Agreed: a.agreed, AnswersOnly: answersOnly}, at
		}
	}
	a.probation, a.Origin.Changing = nil, false
	return true
}

// Void is called at an entry after which the replica's state is the group's, whatever came before: it was
// rebuilt, accepted or restored.
func (a *Audit) Void(at engine.Position) {
	if at <= a.FoundAt {
		return // the entry is replayed, and the finding is a later one
	}
	if a.Found, a.FoundAt, a.agreed = nil, 0, 0; a.probation == nil {
		a.recordBuilds()
	}
}

// Readmit is Void for an entry that accepts the replica's state. One from the time of the former build does not
// speak for a build on probation.
func (a *Audit) Readmit(at engine.Position) {
	if a.probation == nil || at > a.start.End {
		a.Void(at)
	}
}

func (a *Audit) recordBuilds() {
	a.Found, a.FoundAt = nil, 0
	for _, m := range a.met {
		a.Machines = with(a.Machines, m)
	}
}

// Report returns what the replica tells its leader. The digests of a program that may rewrite the past are left out:
// they would get this replica quarantined, which the former build cannot undo, or outvote one that is right.
func (a *Audit) Report(d *State) *service.DigestReport {
	r := d.Clone()
	if a.Holds() || a.Found.Rewrites() {
		r.Points = nil
	}
	return r
}

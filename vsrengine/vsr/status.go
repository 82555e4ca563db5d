package vsr

import (
	"cmp"
	"math"
)

// Phase is what a replica is doing. The paper calls it status.
type Phase uint8

// The phases. Recovering exists in memory mode only. In RecoveringHead the last op on
// disk is uncertain, so the replica neither votes nor acknowledges.
const (
	Normal Phase = iota
	ViewChange
	RecoveringHead
	Recovering
	Retired // not in the group: removed, or not added yet
	Halted  // the disk is new (D15), or lacks a vote that this replica gave or an entry that it acknowledged (D18); or the group has lost a committed entry (D25)
	phaseCount
)

func (p Phase) String() string {
	return [...]string{"normal", "view-change", "recovering-head", "recovering", "retired", "halted"}[p]
}

type Status struct {
	ID       ID
	Phase    Phase
	Role     Role
	View     View
	LogView  View
	Primary  ID   // of View
	Serving  bool // this replica is the primary, its view has begun, and it is in contact with a quorum
	Head     Op
	Commit   Op // highest op known to be committed
	Applied  Op // highest op that was output to be applied
	First    Op // first op kept
	Snapshot Op // op of the newest snapshot
	Damaged  bool
	Held     bool
	Members  Membership
	Trouble  string // why the replica makes no progress; "" if it does

	Disputed     Op   // the replica has refused a log that lacks this op's committed entry (D25); 0 if there is none
	Contradicted bool // it has halted, because the group has lost that entry
}

// Where is the part of Status that is cheap enough to read after every input.
type Where struct {
	Phase   Phase
	View    View
	LogView View
	Head    Op
	Commit  Op
	Applied Op
	Serving bool
	Primary ID // of View
	Role    Role
	Last    Position // of the last command in the log; of the last applied one if the head's header is unknown
	Firm    Op       // every op up to this one is durable here; only a backup keeps it current
}

// Where returns the replica's progress.
func (r *Replica) Where() Where {
	return Where{
		Phase: r.phase, View: r.view, LogView: r.logView, Head: r.log.head, Commit: r.commit, Applied: r.applied,
		Serving: r.serving(), Primary: r.primary(), Role: r.role, Last: cmp.Or(r.positionOf(r.log.head), r.nextPosition-1),
		Firm: r.firm,
	}
}

// IsAccepted reports whether enough voters have accepted this primary. Only the first view begins without
// a view change, so its primary waits for answers: the others may have left that view before it started.
func (r *Replica) IsAccepted() bool {
	return r.view > 0 || r.commit > 0 || r.isConfirmed(1)
}

// PeerState is what a primary knows of another member.
type PeerState struct {
	ID     ID
	Role   Role
	Match  Position // according to its last answer in this view, the member durably holds all commands up to this position; 0 if unknown
	Silent uint64   // ticks since it last answered this view's primary; math.MaxUint64 if it never did
}

// Peers appends the state of every other member, ascending by ID.
func (r *Replica) Peers(into []PeerState) []PeerState {
	for i := range r.peers {
		p := &r.peers[i]
		s := PeerState{ID: p.ID, Role: p.Role, Match: r.positionOf(p.firm), Silent: math.MaxUint64}
		if p.hasAnswered {
			s.Silent = r.now - p.answeredAt
		}
		into = append(into, s)
	}
	return into
}

// positionOf returns the position of the last command up to an op, or 0 if the op's
// header is not known.
func (r *Replica) positionOf(op Op) Position {
	if s := r.log.find(op); s != nil && s.linked && s.Checksum != 0 {
		return s.Next() - 1
	}
	if h := r.header(op); h != nil {
		return h.Next() - 1
	}
	return 0
}

// Room returns how many batches Propose would accept now.
func (r *Replica) Room() int {
	if r.mayPropose() != nil {
		return 0
	}
	return int(r.commit + Op(r.cfg.PipelineMax) - r.log.head)
}

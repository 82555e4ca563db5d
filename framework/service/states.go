package service

import (
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// A check of the states begins at an entry of the log. There each replica hashes its machine's whole state, and then has
// the machine check its file. The leader writes the results to the log, and every replica derives the same verdict.

// StateStatus is one replica's own part in the checks. All but the first four fields begins anew with each machine.
type StateStatus struct {
	// CopiedAt is the position at which the replica has last got its whole state from another, or 0.
	CopiedAt engine.Position `json:"copied_at,omitempty"`
	// FormerBuildTo is the position up to which another build has run the replica's log, or 0.
	FormerBuildTo engine.Position `json:"former_build_to,omitempty"`
	// UnconfirmedFrom is the first position that it has executed after loading a state, or 0 if all hashes have been equal since.
	UnconfirmedFrom engine.Position `json:"unconfirmed_from,omitempty"`
	// Capture is how long the replica's last capture has taken, or 0 if that is not known.
	Capture time.Duration `json:"capture,omitempty"`
	// Checkable is true if the replica would take part in a check now.
	Checkable bool `json:"checkable,omitempty"`
	// NotCompared says why its state would not be compared with the others' now. It is empty while no state machine runs.
	NotCompared string `json:"not_compared,omitempty"`
	// Checking is the position of the check that it works on, or 0.
	Checking engine.Position `json:"checking,omitempty"`
	// Result is that of the last check that it has finished.
	Result StateResult `json:"result,omitzero"`
	// Damage is the error of a query or a snapshot that has met damage in the file since then.
	Damage string `json:"damage,omitempty"`
}

// A StateResult is what one replica has found in one check.
type StateResult struct {
	At engine.Position `json:"at"`
	// Hash is 0 if the state was not hashed.
	Hash uint64 `json:"hash,omitempty"`
	// Passed is true if the machine has checked its file, and found nothing. Finding is the first thing that it has found.
	Passed  bool   `json:"passed,omitempty"`
	Finding string `json:"finding,omitempty"`
	// Err says why a part of the check was not completed.
	Err string `json:"error,omitempty"`
	// Busy is true if the replica took no part only because it was writing another state, such as a snapshot, or
	// because it leads and does not know yet how long a capture takes.
	Busy bool          `json:"busy,omitempty"`
	Took time.Duration `json:"took"`
}

// A StateVerdict is what the checks have found. It is part of the replicated state. Its times are those of log entries.
type StateVerdict struct {
	// Open is the check that has no verdict yet, Last the newest that has one, and Agreed the newest in which
	// all hashes were equal. Each is zero if there is none.
	Open   StateCheck `json:"open,omitzero"`
	Last   StateCheck `json:"last,omitzero"`
	Agreed StateCheck `json:"agreed,omitzero"`
	// EndedAt is when a check last got its verdict or was called off.
	EndedAt time.Time `json:"ended_at,omitzero"`
	// Cost is how long the slowest replica has worked on a check. At PaidAt, the pauses have made up for all checks so far.
	Cost   time.Duration `json:"cost,omitempty"`
	PaidAt time.Time     `json:"paid_at,omitzero"`
	// Outdated is true if an upgrade, a skip or a rebuild has come since Last.
	Outdated bool `json:"outdated,omitempty"`
	// Misses counts the checks in a row that were called off, or that a running replica did not complete.
	Misses    int             `json:"misses,omitempty"`
	Standings []StateStanding `json:"standings,omitempty"`
}

// A StateCheck is the entry at which a check has begun. Number is that of the last command before it.
type StateCheck struct {
	At     engine.Position `json:"at"`
	Number uint64          `json:"number"`
	Time   time.Time       `json:"time"`
}

// A StateStanding is what the checks have found of one replica.
type StateStanding struct {
	Node engine.NodeID `json:"node"`
	// Checked is the position of the last check that it has completed.
	Checked engine.Position `json:"checked,omitempty"`
	// Differs and Damaged last until a check finds otherwise, or the replica is rebuilt.
	Differs bool `json:"differs,omitempty"`
	Damaged bool `json:"damaged,omitempty"`
	// Agrees is true if another replica had its hash in the newest check, and it does not differ. Vouched is true if a
	// majority of the voters had, with one build and without a finding.
	Agrees  bool `json:"agrees,omitempty"`
	Vouched bool `json:"vouched,omitempty"`
	// DisputedHash is the hash of a voter whose state has differed from that of another with its build, while no
	// majority of the voters had one hash. It is 0 again once a check finds such a majority, or the replica is rebuilt.
	DisputedHash uint64 `json:"disputed_hash,omitempty"`
	// MendedAt is when it was last rebuilt after a check had quarantined it.
	MendedAt time.Time `json:"mended_at,omitzero"`
}

// Standing returns a replica's standing, which is empty if no check has listed it.
func (v *StateVerdict) Standing(id engine.NodeID) StateStanding {
	if i := slices.IndexFunc(v.Standings, func(s StateStanding) bool { return s.Node == id }); i >= 0 {
		return v.Standings[i]
	}
	return StateStanding{Node: id}
}

// IsDisputed reports whether any replica has a DisputedHash.
func (v *StateVerdict) IsDisputed() bool {
	return slices.ContainsFunc(v.Standings, func(s StateStanding) bool { return s.DisputedHash != 0 })
}

// MendEvery is the least time between two rebuilds of one replica that nobody has asked for.
const MendEvery = 24 * time.Hour

// IsNewlyMended reports whether the replica was rebuilt within MendEvery. A time far ahead was a wrong clock's.
func (s StateStanding) IsNewlyMended(now time.Time) bool {
	return !s.MendedAt.IsZero() && now.Sub(s.MendedAt).Abs() < MendEvery
}

// A StateOutcome is what a check has found of one replica, in a word.
type StateOutcome string

// The outcomes.
const (
	StateAgrees     StateOutcome = "agrees"
	StateSound      StateOutcome = "sound" // nothing is wrong, but there was no other state to compare
	StateDiffers    StateOutcome = "differs"
	StateDamaged    StateOutcome = "damaged"
	StateNotChecked StateOutcome = "not checked"
)

// A StateReport is the verdict of one check, on the state after the command with this number.
type StateReport struct {
	Number   uint64           `json:"number"`
	Replicas []CheckedReplica `json:"replicas"`
}

// A CheckedReplica is one line of a StateReport.
type CheckedReplica struct {
	Node    engine.NodeID `json:"node"`
	Name    string        `json:"name"`
	Outcome StateOutcome  `json:"outcome"`
	// Detail has the finding, or why the replica was not checked, if that is known.
	Detail string `json:"detail,omitempty"`
}

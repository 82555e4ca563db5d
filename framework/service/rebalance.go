package service

// RebalanceReport is the result of one call of Rebalance.
type RebalanceReport struct {
	Moves []PlannedMove
	// Left is how many more moves the plan has.
	Left int
	// Done: nothing is left to do, or this was a dry run.
	Done bool
	// Skipped has the groups whose replicas cannot move now.
	Skipped []SkippedGroup
	// AutoMoves is true if automatic moves are on.
	AutoMoves bool
}

// A PlannedMove is a move that the cluster has chosen.
type PlannedMove struct {
	Group string
	// From is the name of the node that loses its replica; "" if none does.
	From string
	// To has the names of the nodes that get a replica or a vote.
	To      []string
	Purpose Purpose
	// Bytes estimates what the move copies: 0 if the replica is there already, and -1 if that is not known.
	Bytes int64
}

// A Purpose says why the cluster has chosen a move.
type Purpose string

// The purposes.
const (
	// SpreadVoters: the group survives the loss of more zones after this move, or after the next ones.
	SpreadVoters Purpose = "spread-voters"
	// AddSystemLearner and PromoteSystemLearners are the two stages in which the system group grows.
	AddSystemLearner      Purpose = "add-system-learner"
	PromoteSystemLearners Purpose = "promote-system-learners"
	// RestoreVoters: a learner, or its promotion, gives back a vote that the group gave up for lack of nodes.
	RestoreVoters Purpose = "restore-voters"
	// CoverZone: the system group gets a learner in a zone in which it has no replica.
	CoverZone Purpose = "cover-zone"
	// EvenOut: a replica moves to a node that has fewer.
	EvenOut Purpose = "even-out"
	// AddStandbyLearner: the group gets a learner on the standby.
	AddStandbyLearner Purpose = "add-standby-learner"
	// VoteToActive: a vote leaves the standby, or a zone that is out. The old voter stays as a learner.
	VoteToActive Purpose = "vote-to-active"
	// LeaveOut: a learner is removed from a zone that is out since a take-over.
	LeaveOut Purpose = "leave-out"
)

// A SkippedGroup is a group that Rebalance leaves as it is.
type SkippedGroup struct{ Group, Why string }

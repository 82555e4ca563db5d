package service

import "time"

// TakeOverReport is the result of a take-over.
type TakeOverReport struct {
	// Out has the zones of the other side.
	Out    []string
	Groups []TakenGroup
}

// A TakenGroup says what a take-over does with a group.
type TakenGroup struct {
	Name    string
	Outcome Outcome
	// Survivors are the names of the nodes on which it goes on.
	Survivors []string
	// Number and Time are those of the last command that this side has executed.
	Number uint64
	Time   time.Time
	// OrLater says that it has stored entries which it has not executed, so the group may go on after a later command.
	// A learner that has restarted executes nothing until a leader tells it what is committed.
	OrLater bool
	// Silence is the time since this side has last heard from a leader, or -1 if that is not known.
	Silence time.Duration
}

// An Outcome is what becomes of a group in a take-over.
type Outcome string

// The outcomes. The last three leave a group as it is, without a quorum.
const (
	ToRecover Outcome = "recover"
	// GoesOn: it has its quorum on this side, or has been recovered already.
	GoesOn        Outcome = "goes-on"
	LeftInMemory  Outcome = "in-memory"
	LeftSwitching Outcome = "switching"
	LeftNoLearner Outcome = "no-learner"
)

// StandbyHealth describes the standby of a cluster.
type StandbyHealth struct {
	Zones []string `json:"zones"`
	// Lag is that of the group that lags most, and Slowest its name: see GroupStandby.
	Lag     time.Duration `json:"lag"`
	Slowest string        `json:"slowest,omitempty"`
	// Moving is how many groups have yet to move votes off the standby. Incomplete is how many lack learners there.
	Moving     int `json:"moving"`
	Incomplete int `json:"incomplete"`
}

// GroupStandby describes a group's replicas on the standby.
type GroupStandby struct {
	// Replicas is how many members it has there, and Wanted how many it should have.
	Replicas int `json:"replicas"`
	Wanted   int `json:"wanted"`
	// Lag is for how long the best of them has lacked a committed entry, as far as the present leader has seen. A
	// take-over would lose the commands of that time. It is -1 without a leader, or without such a member.
	Lag time.Duration `json:"lag"`
}

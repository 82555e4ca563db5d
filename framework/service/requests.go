package service

import (
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// SessionID is a random number of 128 bits that the client chooses. Zero means no session.
type SessionID [16]byte

// Session identifies a command within its session, so that a retry is recognised.
type Session struct {
	ID SessionID
	// Seq numbers the session's commands from 1.
	Seq uint64
	// AckedBelow: the client has received the answers of all commands below this
	// number.
	AckedBelow uint64
	// Owner is who sends the command. For another owner's session the error is ErrSessionExpired.
	Owner Owner
}

// SessionOptions are fixed when a session is opened.
type SessionOptions struct {
	// Ordered: commands apply in the order of Seq, without gaps.
	Ordered bool
	// Owner is who opens the session. If the id belongs to another owner, the error is ErrDenied.
	Owner Owner
	// Name is the opener's name in the access rules, which the machine gets as fsm.Caller.Name.
	Name string
	// Timeout, if set, ends the session when Service.KeepAlive has not been called for so long. Such a
	// session is never evicted. If the group has no room for another one, the error is ErrBusy.
	Timeout time.Duration
}

// Command is a client's write.
type Command struct {
	Data []byte
	// Session makes a retry safe. Without one, a retry may execute the command twice.
	Session Session
	// NoForward: answer ErrNotLeader instead of forwarding.
	NoForward bool
	// Measure fills Receipt.Stages.
	Measure bool
	// Client is any number that tells senders apart. An overloaded group serves them in turns. A session counts
	// as a sender of its own.
	Client uint64
	// Key makes a retry safe from any process, with or without a session. See Service.HonorsKeys.
	Key IdempotencyKey
	// Traceparent is the caller's span, as in the W3C header, for the node's reports. It is not replicated.
	Traceparent string
}

// Token lets a client read its own writes on any replica.
type Token struct {
	History engine.UUID
	Number  uint64
}

// Receipt is the answer to a command that was executed. Err is an application error
// from the state machine, not a failure of the call.
type Receipt struct {
	Token Token
	Value []byte
	Err   string
	// Duplicate: an earlier attempt had executed the command.
	Duplicate bool
	// Stages is set if Command.Measure was true.
	Stages Stages
}

// Stages says how long a command took on its group's leader, from the proposal to the
// answer.
type Stages struct {
	// Replicating ends when the command is committed. Waiting ends when the machine takes
	// the command's batch, and Executing when it has executed the batch. Waiting includes
	// the time in admission control, before the proposal.
	Replicating, Waiting, Executing time.Duration
	// Leader is set if another node led the group: the command was forwarded.
	Leader engine.NodeID
	// Pause overlaps with the other stages. A Receipt has it only if the command was forwarded.
	Pause Pause
}

// A Pause is the time for which something other than earlier requests has held a request up. Of several causes it has
// the longest. The zero value means none.
type Pause struct {
	Cause PauseCause
	Took  time.Duration
}

// PauseCause says why a group executed no commands. Later releases may add values.
type PauseCause string

// The causes of pauses.
const (
	PauseDeploy   PauseCause = "deploy"   // the state is transferred to another version of the state machine
	PauseRestore  PauseCause = "restore"  // a backup is loaded
	PauseRestart  PauseCause = "restart"  // the state machine starts, or replays the log
	PauseSnapshot PauseCause = "snapshot" // it captures its state
	PauseTimers   PauseCause = "timers"   // it fires timers
	PauseElection PauseCause = "election" // the node knows no leader
)

// Consistency is a read level.
type Consistency uint8

// Read levels.
const (
	// Linearizable reads see every command that completed before the read began.
	Linearizable Consistency = iota
	// FromLeader reads the leader's applied state, without confirming its leadership
	// with a quorum.
	FromLeader
	// Stale reads this node's applied state. The answer's Token and Age tell how old that
	// state is.
	Stale
)

func (c Consistency) String() string { return [...]string{"linearizable", "leader", "stale"}[c] }

// ParseConsistency reads a level's name; "" is linearizable.
func ParseConsistency(s string) (Consistency, error) {
	switch s {
	case "", "linearizable":
		return Linearizable, nil
	case "leader":
		return FromLeader, nil
	case "stale":
		return Stale, nil
	}
	return 0, engine.ErrInvalid.Because("unknown consistency %q: expected linearizable, leader or stale", s)
}

// ReadQuery is one read.
type ReadQuery struct {
	Data        []byte
	Consistency Consistency
	// After, if set, makes the read wait until the replica has applied this state. So
	// clients can read their own writes.
	After     Token
	NoForward bool
	// AnswerBytes, if set, is the longest answer that the caller has room for. The replica drops a longer
	// one at once, and the error is ErrTooLarge.
	AnswerBytes int
	// Client is as in Command.
	Client uint64
	// PositionOnly asks for Answer.Position in place of a value. The state machine gets no query.
	PositionOnly bool
	// Traceparent is as in Command.
	Traceparent string
}

// Answer is the result of a read.
type Answer struct {
	Value []byte
	// Token names a state that the answer includes. The answer may also reflect later
	// commands.
	Token Token
	// Time is the group's time.
	Time time.Time
	// Age is how long ago the replica last heard from its leader (0 on the leader); -1 if
	// the replica has never heard from a leader.
	Age time.Duration
	// Position is set for ReadQuery.PositionOnly: a replica that has applied it may answer the read.
	Position engine.Position
}

// TailEntry is one committed command as subscribers see it.
type TailEntry struct {
	Number uint64
	Time   time.Time
	Data   []byte
	// History is the history that Number belongs to.
	History engine.UUID
}

// UpgradeReport is the result of changing a group's machine.
type UpgradeReport struct {
	// Machine is the new machine, as in GroupSpec. Name and Version are what the machine
	// reports about itself.
	Machine string `json:"machine"`
	Name    string `json:"name"`
	Version string `json:"version"`
	// Number is the last command that the old machine executed; 0 when the group ran the
	// new machine already.
	Number uint64 `json:"number"`
	// Untried are the members that could not try the machine before the upgrade. A
	// member without the new machine stays down until it gets that machine.
	Untried []engine.NodeID `json:"untried,omitempty"`
	// Trial is nil if the group ran the new machine already.
	Trial *TrialReport `json:"trial,omitempty"`
	// Kept is the leader's backup of the state from before the upgrade, as NODE:PATH; "" if it has none yet.
	Kept string `json:"kept,omitempty"`
}

// ChangeRequest is one step of a membership change, with the node's name or id.
type ChangeRequest struct {
	Op   engine.ChangeOp
	Node string
	// BasedOn is the Membership.ID on which the caller decided. If the membership has
	// changed since, the request is refused. 0 skips this check.
	BasedOn uint64
	// Force allows a step that would be refused because it endangers the quorum.
	Force bool
}

// Resolution is an operator's decision about a command that crashes the state machine
// on every replica.
type Resolution struct {
	// At is the number of the halted command. The resolution is refused if the group is
	// halted at another command.
	At uint64
	// Skip: the command is not executed, and its caller gets an application error.
	Skip bool
	// Upgrade names another version of the machine, as in GroupSpec.Machine. The new
	// version takes over just before the halted command and executes that command. Set
	// either Upgrade or Skip.
	Upgrade string
	// AcceptLoss allows a skip without proof that no client has been told of the command, as while
	// a member does not answer. An acknowledged write may then be lost.
	AcceptLoss bool
	// AllowDowngrade is for Upgrade, and as in UpgradeOptions.
	AllowDowngrade bool
}

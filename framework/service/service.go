package service

import (
	"context"
	"io"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// Service is the interface of a node for embedding programs, and for package server, which
// serves clients over the network. *Node implements it. Every method may be called on any
// node. A request that only the group's leader can execute is forwarded to the leader once,
// over the peer service, even if this node does not host the group. With NoForward the node
// returns ErrNotLeader with the leader's client address instead. All errors are *Error.
type Service interface {
	Propose(ctx context.Context, group string, c Command) (Receipt, error)
	// ProposeAsync proposes many commands at once, for streams. It calls the given function
	// once for each command, from any goroutine, with the command's index in cs. The
	// function must not block. If ctx ends first, the function gets an error for each
	// command that has no result yet.
	ProposeAsync(ctx context.Context, group string, cs []Command, done func(i int, r Receipt, err error))
	Query(ctx context.Context, group string, q ReadQuery) (Answer, error)

	// OpenSession may be repeated with the same id. CloseSession removes the session, whoever owns it.
	OpenSession(ctx context.Context, group string, id SessionID, o SessionOptions) error
	CloseSession(ctx context.Context, group string, id SessionID) error

	// Tail passes the committed commands to the given function, in order. It begins with
	// the command of the given number; 0 means the next command. It ends when ctx ends or
	// the function returns an error. If the log no longer has the command with that number,
	// the error is CodeCompacted, and its Index is the oldest number that the log has. For
	// a subscriber that is too slow, the error is CodeBusy, and its Index is the first
	// number that the subscriber did not receive. Tail also ends with the errors of
	// WaitIndex.
	Tail(ctx context.Context, group string, from uint64, each func(TailEntry) error) error
	// WaitIndex waits until this node has applied a command with a higher number than the
	// given one, or until ctx ends. In both cases it returns the number reached, without
	// an error. The errors say that no such command will come: the history has ended
	// (CodeOtherHistory), the group was destroyed (CodeNoSuchGroup), or this node has had
	// no leader (CodeNoQuorum) or no machine (CodeMachineDown) for some seconds. To continue
	// after an earlier call, use Follower.
	WaitIndex(ctx context.Context, group string, after uint64) (uint64, error)

	Groups(ctx context.Context) ([]GroupInfo, error)
	GroupStatus(ctx context.Context, group string) (GroupStatus, error)
	// LocalStatus describes only this node's replica. It is cheap and never forwarded.
	LocalStatus(group string) (ReplicaStatus, error)
	Nodes(ctx context.Context) ([]NodeInfo, error)
	Self() NodeInfo

	CreateGroup(ctx context.Context, spec GroupSpec) (GroupInfo, error)
	// DestroyGroup removes the group and its data on all nodes. As a confirmation, the
	// argument "confirm" must repeat the group's name.
	DestroyGroup(ctx context.Context, group, confirm string) error

	// The membership methods accept a node's name or id.
	ChangeMembership(ctx context.Context, group string, r ChangeRequest) error
	Replace(ctx context.Context, group, oldNode, newNode string, force bool) error
	Transfer(ctx context.Context, group, toNode string) error
	// Rebuild replaces the state of a node's replica by the leader's state and ends the
	// replica's quarantine. If Rebuild is interrupted, the quarantine remains, and Rebuild
	// can be repeated.
	Rebuild(ctx context.Context, group, node string) error
	// Resolve carries out a decision about the command at which the group's machine is
	// halted (MachineStatus.Halted). For an upgrade, every reachable replica first
	// tries the new machine. If one of them fails, nothing is changed.
	Resolve(ctx context.Context, group string, r Resolution) error

	// Upgrade changes a group's machine to another version without stopping the group.
	// Every replica that can be reached tries the new version first; these must include a
	// majority of the voters. Then either all replicas switch at the same position of the
	// log, or none does (CodeNotUpgraded). Upgrade can be repeated.
	Upgrade(ctx context.Context, group, machine string) (UpgradeReport, error)

	// TakeSnapshot makes this node's replica take a snapshot now.
	TakeSnapshot(ctx context.Context, group string) (SnapshotReport, error)
	// Checksum hashes the machine's state on this node's replica, as of the last command
	// that the replica applied.
	Checksum(ctx context.Context, group string) (Checksum, error)
	// Backup writes an archive of the group's state to w.
	Backup(ctx context.Context, group string, w io.Writer) (SnapshotReport, error)
	// BackupHere writes an archive of the state of this node's replica. It needs no
	// quorum, so acknowledged commands may be missing. Use it for a group that has lost
	// its quorum.
	BackupHere(ctx context.Context, group string, w io.Writer) (SnapshotReport, error)
	// RestoreBackup replaces the group's state by the archive's. For the system group it
	// only adds what the cluster lacks: see CatalogueReport.
	RestoreBackup(ctx context.Context, group string, r io.Reader) (SnapshotReport, error)
}

// AsyncReader is an optional interface of a Service. *Node implements it.
type AsyncReader interface {
	// QueryAsync runs many queries at once, for streams. It calls the given function once for
	// each query, from any goroutine, with the query's index. The function must not block. If ctx
	// ends first, the function gets an error for each query that has no answer yet.
	QueryAsync(ctx context.Context, group string, queries []ReadQuery, done func(i int, a Answer, err error))
}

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
	// Timeout, if set, ends the session when Callers.KeepAlive has not been called for so long. Such a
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
	// Key makes a retry safe from any process, with or without a session. See the interface Keys.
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
	// one at once, and the error is ErrTooLarge. Replicas of earlier releases ignore it.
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
	// Position is set for ReadQuery.PositionOnly: a replica that has applied it may answer the read. Earlier releases leave it 0.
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
	// Trial is nil if the group ran the new machine already, or its leader runs an earlier release.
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

package engine

import (
	"errors"
	"fmt"
	"time"
)

// Happened says whether a request took effect.
type Happened uint8

// The values of Happened.
const (
	// No: the request did not happen, so it can be repeated.
	No Happened = iota
	// Maybe: the request may have happened, or may still happen. Only a session makes a
	// retry safe.
	Maybe
	// Yes: the request happened, but there is no normal answer. For example, the machine refused
	// the command, or the answer is no longer stored.
	Yes
)

func (h Happened) String() string { return [...]string{"no", "maybe", "yes"}[h] }

// Code identifies an error in every protocol; docs/reference/errors.md has the table.
type Code string

// Codes.
const (
	CodeNotLeader         Code = "not_leader"
	CodeNoQuorum          Code = "no_quorum"
	CodeBusy              Code = "busy"
	CodeMaybe             Code = "outcome_unknown"
	CodeDeadline          Code = "deadline"
	CodeTooLarge          Code = "too_large"
	CodeInvalid           Code = "invalid"
	CodeNoSuchGroup       Code = "no_such_group"
	CodeGroupExists       Code = "group_exists"
	CodeNoSuchNode        Code = "no_such_node"
	CodeSessionExpired    Code = "session_expired"
	CodeResultGone        Code = "result_gone"
	CodeWindow            Code = "session_window"
	CodeOutOfOrder        Code = "session_order"
	CodeCompacted         Code = "compacted"
	CodeOtherHistory      Code = "other_history"
	CodeUnsupported       Code = "unsupported"
	CodeMachineDown       Code = "machine_down"
	CodeHalted            Code = "machine_halted"
	CodeStopped           Code = "stopped"
	CodeGroupDown         Code = "group_down"
	CodeMembershipChanged Code = "membership_changed"
	CodeChangeInProgress  Code = "change_in_progress"
	CodeWouldLoseQuorum   Code = "would_lose_quorum"
	CodeNotCaughtUp       Code = "not_caught_up"
	CodeNotUpgraded       Code = "not_upgraded"
	CodeConflict          Code = "conflict"
	CodeDenied            Code = "denied"
	CodeNoRoom            Code = "no_room"
	CodeKeyReused         Code = "key_reused"
	CodeTooManyKeys       Code = "too_many_keys"
	CodeWaiting           Code = "waiting"
	CodeGivenUp           Code = "given_up"
	CodeNoSuchConsumer    Code = "no_such_consumer"
	CodeConsumerReplaced  Code = "consumer_replaced"
	CodeConsumerRewound   Code = "consumer_rewound"
	CodeInternal          Code = "internal"
)

// Error is a failure that a caller can act on. errors.Is compares only the Code, so a
// sentinel below matches every error with the same code.
type Error struct {
	Code     Code
	Happened Happened
	// Message says what is wrong and what to do.
	Message string
	// Leader is the leader to ask instead, for CodeNotLeader, if known.
	Leader NodeID
	// LeaderAddr is the leader's address for clients, if known.
	LeaderAddr string
	// Index is a command's number. With CodeResultGone, that is the command that was
	// executed. With CodeKeyReused, it is the earlier command with that key.
	// With CodeCompacted, it is the oldest command that the log still has.
	Index uint64
	// RetryAfter is set if an overloaded group has rejected the request with CodeBusy. It is the least pause before a retry.
	RetryAfter time.Duration
	// Duplicate is set with CodeResultGone if the session already had a command with this sequence number.
	Duplicate bool
	// LastEvent is the id of a consumer's event. With CodeConsumerRewound, that is the last one that has survived. With
	// CodeCompacted, it is the last one that is gone.
	LastEvent string
}

func (e *Error) Error() string {
	if e.Message == "" {
		return string(e.Code)
	}
	return e.Message
}

// Is reports whether target is an *Error of the same Code.
func (e *Error) Is(target error) bool {
	t, ok := target.(*Error)
	return ok && t.Code == e.Code
}

// Sentinels, to be matched with errors.Is.
var (
	// The request did not happen.
	ErrNotLeader         = &Error{Code: CodeNotLeader, Message: "this replica does not lead the group"}
	ErrNoQuorum          = &Error{Code: CodeNoQuorum, Message: "no quorum of the group answered in time"}
	ErrBusy              = &Error{Code: CodeBusy, Message: "the queue is full; retry after a pause"}
	ErrDeadline          = &Error{Code: CodeDeadline, Message: "the deadline passed before the request was taken up"}
	ErrTooLarge          = &Error{Code: CodeTooLarge, Message: "over the size limit"}
	ErrInvalid           = &Error{Code: CodeInvalid, Message: "invalid request"}
	ErrNoSuchGroup       = &Error{Code: CodeNoSuchGroup, Message: "no such group; see 'diarchy group list'"}
	ErrGroupExists       = &Error{Code: CodeGroupExists, Message: "the group exists already"}
	ErrNoSuchNode        = &Error{Code: CodeNoSuchNode, Message: "no such node; see 'diarchy members'"}
	ErrWindow            = &Error{Code: CodeWindow, Message: "more commands in flight than the session's window"}
	ErrOutOfOrder        = &Error{Code: CodeOutOfOrder, Message: "an earlier command of this ordered session is missing"}
	ErrCompacted         = &Error{Code: CodeCompacted, Message: "compacted"}
	ErrOtherHistory      = &Error{Code: CodeOtherHistory, Message: "the group's history has changed since this token was given (restore, recovery, or a new group of the same name); read anew"}
	ErrUnsupported       = &Error{Code: CodeUnsupported, Message: "not supported"}
	ErrMachineDown       = &Error{Code: CodeMachineDown, Message: "this replica's machine is not running"}
	ErrHalted            = &Error{Code: CodeHalted, Message: "the group's machine is halted at a command that crashes it"}
	ErrStopped           = &Error{Code: CodeStopped, Message: "this replica has stopped"}
	ErrGroupDown         = &Error{Code: CodeGroupDown, Message: "none of the group's replicas can run; see 'diarchy group status'"}
	ErrMembershipChanged = &Error{Code: CodeMembershipChanged, Message: "the membership has changed since this change was prepared; check it and retry"}
	ErrChangeInProgress  = &Error{Code: CodeChangeInProgress, Message: "another membership change is under way; retry when it has ended"}
	ErrWouldLoseQuorum   = &Error{Code: CodeWouldLoseQuorum, Message: "the change would leave no live quorum; --force makes it anyway"}
	ErrNotCaughtUp       = &Error{Code: CodeNotCaughtUp, Message: "the replica has not caught up yet"}
	ErrNotUpgraded       = &Error{Code: CodeNotUpgraded, Message: "too few replicas had the new machine ready in time: the old one keeps running, and nothing was changed"}
	ErrConflict          = &Error{Code: CodeConflict, Message: "conflicts with what exists"}
	ErrDenied            = &Error{Code: CodeDenied, Message: "not allowed"}
	ErrNoRoom            = &Error{Code: CodeNoRoom, Message: "a node is short of memory or disk: the group takes only commands that free room"}
	ErrKeyReused         = &Error{Code: CodeKeyReused, Message: "another command has used this idempotency key, and was executed earlier; this one has other bytes, and was not executed"}
	ErrTooManyKeys       = &Error{Code: CodeTooManyKeys, Message: "the group has no room for another idempotency key"}
	ErrNoSuchConsumer    = &Error{Code: CodeNoSuchConsumer, Message: "no such consumer; see 'diarchy consumer list'"}
	ErrConsumerReplaced  = &Error{Code: CodeConsumerReplaced, Message: "another process has become the consumer's active one"}
	ErrConsumerRewound   = &Error{Code: CodeConsumerRewound, Message: "a restore, revert or recovery has stopped the consumer"}

	// The request may have happened.
	ErrMaybe          = &Error{Code: CodeMaybe, Happened: Maybe, Message: "the command may have happened: the answer was lost"}
	ErrSessionExpired = &Error{Code: CodeSessionExpired, Happened: Maybe, Message: "the session has expired: whether the command happened earlier is not known"}
	ErrInternal       = &Error{Code: CodeInternal, Happened: Maybe, Message: "internal error"}

	// The request happened.
	ErrResultGone = &Error{Code: CodeResultGone, Happened: Yes, Message: "the command happened; its result is no longer kept"}
	// These answer the repeat of a command with an idempotency key, if its result was deferred.
	ErrWaiting = &Error{Code: CodeWaiting, Happened: Yes, Message: "the command happened, and still waits for its result"}
	ErrGivenUp = &Error{Code: CodeGivenUp, Happened: Yes, Message: "the command happened, and its caller gave up before there was a result"}
)

// Because returns a copy of the error with another message.
func (e *Error) Because(format string, args ...any) *Error {
	c := *e
	c.Message = fmt.Sprintf(format, args...)
	return &c
}

// BeyondRepair marks an error of Driver.New that does not go away by itself: the replica
// has lost data that no other replica has, or it must not take part in the group any
// more. The node keeps trying to open the replica. But if such errors keep all replicas of
// a group from starting, requests to the group fail at once, instead of waiting for a
// leader.
func BeyondRepair(err error) error { return &beyondRepair{err} }

type beyondRepair struct{ error }

func (e *beyondRepair) Unwrap() error { return e.error }

// IsBeyondRepair reports whether an error was marked by BeyondRepair.
func IsBeyondRepair(err error) bool {
	var e *beyondRepair
	return errors.As(err, &e)
}

// ErrAwaitsRepair is wrapped by an error of Driver.New if only other replicas can repair this one, and too few of
// them run. The node keeps trying, but does not count on the replica for a quorum. See also Status.AwaitsRepair.
var ErrAwaitsRepair = errors.New("the replica waits for others to repair it")

// AdviceNoCopy is the next step for a group whose only replica has lost entries.
const AdviceNoCopy = "repair the disk or put the file back; otherwise restore a backup (diarchy group snapshot restore) into a new group, " +
	"or continue without the lost entries (diarchy group recover)"

// Contradicted marks an error as Status.Err or as the error of Driver.New: the group has told
// this replica to replace an entry that the replica has executed, or has stored as committed.
// The group has then lost that entry, for example because disks were put back to older images.
// The engine must stop before it changes the entry. The node does not open the replica again,
// not even after a restart, until an operator recovers or replaces it.
func Contradicted(err error) error { return &contradicted{err} }

type contradicted struct{ error }

func (e *contradicted) Unwrap() error { return e.error }

// IsContradicted reports whether an error was marked by Contradicted.
func IsContradicted(err error) bool {
	var e *contradicted
	return errors.As(err, &e)
}

// HappenedOf returns whether a request that failed with err took effect. For an error
// that is not an *Error the answer is Maybe.
func HappenedOf(err error) Happened {
	var e *Error
	if errors.As(err, &e) {
		return e.Happened
	}
	return Maybe
}

// AsError returns err as an *Error. Errors of other types become ErrInternal with their
// text.
func AsError(err error) *Error {
	var e *Error
	if errors.As(err, &e) {
		if e.Error() == err.Error() {
			return e
		}
		return e.Because("%s", err)
	}
	return ErrInternal.Because("%s", err)
}

// ErrNoSnapshot is what Engine.OpenSnapshot returns if there is no snapshot.
var ErrNoSnapshot = errors.New("no snapshot")

// CompactedError says that entries below Oldest are no longer kept.
type CompactedError struct{ Oldest Position }

func (e *CompactedError) Error() string {
	return fmt.Sprintf("compacted: the oldest entry kept is at %d", e.Oldest)
}

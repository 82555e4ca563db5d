package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"connectrpc.com/connect"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// Happened says whether a request took effect.
type Happened uint8

// The values of Happened.
const (
	// No: the request did not take effect, so a retry is safe.
	No Happened = iota
	// Maybe: the request may have taken effect, or may still do so.
	Maybe
	// Yes: the request was executed, but its result is missing, or the state machine
	// refused the command.
	Yes
)

func (h Happened) String() string { return [...]string{"no", "maybe", "yes"}[h] }

// Error is the error type of every method. docs/reference/errors.md lists all codes.
type Error struct {
	Code     string
	Happened Happened
	Message  string
	// Leader and LeaderAddr name the group's leader, if it is known.
	Leader, LeaderAddr string
	// Index depends on the code: the command's number (result_gone, refused, waiting, given_up), that of the earlier
	// command with the same key (key_reused), the oldest command kept (compacted), or the key's current revision (conflict).
	Index uint64
	// RetryAfter is set if an overloaded group has rejected the request (busy). It is the least pause before another.
	RetryAfter time.Duration
	// Duplicate is true if this is the outcome of an earlier attempt, or of an earlier call with the same idempotency key.
	Duplicate bool
	// LastEvent is the id of a consumer's last event that has survived (consumer_rewound), or that is gone (compacted).
	LastEvent string

	cause       error
	permanent   bool // only a changed setting helps: see reason.go
	unreachable bool // the network has no route to the host, or connecting timed out
	slow        bool // the node has not answered yet; another node may be faster
	answered    bool // something answered at the address, but did not open a stream
}

func (e *Error) Error() string {
	if e.Message == "" {
		return e.Code
	}
	return e.Message
}

// Unwrap returns the cause, such as context.DeadlineExceeded.
func (e *Error) Unwrap() error { return e.cause }

// Is compares codes, so that errors.Is finds the sentinels below. ErrOverQuota and ErrSkipped are kinds of
// ErrRefused.
func (e *Error) Is(target error) bool {
	t, ok := target.(*Error)
	return ok && (t.Code == e.Code || t.Code == pb.CodeRefused && (e.Code == pb.CodeOverQuota || e.Code == pb.CodeSkipped))
}

// As converts the error to one of the types below if its code matches.
func (e *Error) As(target any) bool {
	switch t := target.(type) {
	case **NotLeaderError:
		if e.Code != pb.CodeNotLeader {
			return false
		}
		*t = &NotLeaderError{Leader: e.Leader, LeaderAddr: e.LeaderAddr, err: e}
	case **ResultGoneError:
		if e.Code != pb.CodeResultGone {
			return false
		}
		*t = &ResultGoneError{Index: e.Index, err: e}
	case **CompactedError:
		if e.Code != pb.CodeCompacted {
			return false
		}
		*t = &CompactedError{Oldest: e.Index, err: e}
	default:
		return false
	}
	return true
}

// NotLeaderError: the request did not take effect. Send it to LeaderAddr, if that is known.
type NotLeaderError struct {
	Leader, LeaderAddr string
	err                *Error
}

func (e *NotLeaderError) Error() string { return e.err.Error() }

// ResultGoneError: the command was executed, as number Index. Its result is too large, cannot be
// encoded, or is no longer kept.
type ResultGoneError struct {
	Index uint64
	err   *Error
}

func (e *ResultGoneError) Error() string { return e.err.Error() }

// CompactedError: the requested commands are no longer kept. Oldest is the number of the oldest
// command that is still kept.
type CompactedError struct {
	Oldest uint64
	err    *Error
}

func (e *CompactedError) Error() string { return e.err.Error() }

// Sentinels for errors.Is: the errors that callers distinguish most often. Compare
// Error.Code for the other codes in docs/reference/errors.md.
var (
	ErrNotLeader      = &Error{Code: pb.CodeNotLeader}
	ErrNoQuorum       = &Error{Code: pb.CodeNoQuorum}
	ErrBusy           = &Error{Code: pb.CodeBusy}
	ErrOutcomeUnknown = &Error{Code: pb.CodeOutcomeUnknown, Happened: Maybe}
	ErrTooLarge       = &Error{Code: pb.CodeTooLarge}
	ErrInvalid        = &Error{Code: pb.CodeInvalid}
	ErrNoSuchGroup    = &Error{Code: pb.CodeNoSuchGroup}
	ErrSessionExpired = &Error{Code: pb.CodeSessionExpired, Happened: Maybe}
	ErrResultGone     = &Error{Code: pb.CodeResultGone, Happened: Yes}
	ErrCompacted      = &Error{Code: pb.CodeCompacted}
	ErrOtherHistory   = &Error{Code: pb.CodeOtherHistory}
	ErrOtherCluster   = &Error{Code: pb.CodeOtherCluster}
	ErrUnsupported    = &Error{Code: pb.CodeUnsupported}
	ErrConflict       = &Error{Code: pb.CodeConflict}
	ErrRefused        = &Error{Code: pb.CodeRefused, Happened: Yes}
	ErrOverQuota      = &Error{Code: pb.CodeOverQuota, Happened: Yes}
	ErrSkipped        = &Error{Code: pb.CodeSkipped}
	ErrGivenUp        = &Error{Code: pb.CodeGivenUp, Happened: Yes}
	ErrWaiting        = &Error{Code: pb.CodeWaiting, Happened: Yes}
	ErrKeyReused      = &Error{Code: pb.CodeKeyReused}
	ErrTooManyKeys    = &Error{Code: pb.CodeTooManyKeys}
	ErrDenied         = &Error{Code: pb.CodeDenied}
	ErrNoRoom         = &Error{Code: pb.CodeNoRoom}
	ErrRateLimited    = &Error{Code: pb.CodeRateLimited}
	ErrUnavailable    = &Error{Code: pb.CodeUnavailable}
	ErrClosed         = &Error{Code: pb.CodeClosed}

	ErrNoSuchConsumer  = &Error{Code: pb.CodeNoSuchConsumer}
	ErrConsumerRewound = &Error{Code: pb.CodeConsumerRewound}
)

var (
	errClosed  = &Error{Code: pb.CodeClosed, Message: "the client has been closed"}
	errDropped = &Error{Code: pb.CodeUnavailable, Message: "the client dropped this node from its list"}
)

// HappenedOf tells whether the request that failed with err took effect. It returns Maybe for
// an error of another package.
func HappenedOf(err error) Happened {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Happened
	}
	return Maybe
}

// CodeOf returns err's code, or "" for an error of another package.
func CodeOf(err error) string {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return ""
}

// ExitCode is the exit code of a command line program that failed with err.
func ExitCode(err error) int {
	if err == nil {
		return 0
	}
	if code := CodeOf(err); code != "" {
		return pb.RowOf(code).Exit
	}
	return 1
}

func errorFrom(m *pb.Error) *Error {
	h := Maybe
	switch m.Happened {
	case pb.Happened_HAPPENED_NO:
		h = No
	case pb.Happened_HAPPENED_YES:
		h = Yes
	}
	return &Error{Code: m.Code, Happened: h, Message: m.Message, Leader: m.Leader, LeaderAddr: m.LeaderAddr, Index: m.Index,
		RetryAfter: time.Duration(m.RetryAfterMs) * time.Millisecond, Duplicate: m.Duplicate, LastEvent: m.LastEvent}
}

// fromConnect converts the error of a call, or that which has ended a stream.
func fromConnect(err error) *Error {
	if own, ok := errors.AsType[*Error](err); ok {
		return own
	}
	var c *connect.Error
	if !errors.As(err, &c) {
		return lost(err)
	}
	for _, d := range c.Details() {
		if v, err := d.Value(); err == nil {
			if m, ok := v.(*pb.Error); ok {
				return errorFrom(m)
			}
		}
	}
	var op *net.OpError
	if errors.As(err, &op) && op.Op == "dial" {
		return unavailable(err)
	}
	return byCode(c.Code(), c.Message(), err)
}

// byCode converts an error that has no pb.Error in its details. Such an error comes from a proxy,
// from the transport or from an early check in the server. Its outcome is "did not happen" only if
// the code proves that no group received the request.
func byCode(c connect.Code, message string, err error) *Error {
	code := ""
	switch c {
	case connect.CodeUnauthenticated:
		code = pb.CodeUnauthenticated
	case connect.CodePermissionDenied:
		code = pb.CodeDenied
	case connect.CodeUnimplemented:
		code = pb.CodeUnsupported
	case connect.CodeInvalidArgument:
		code = pb.CodeInvalid
	case connect.CodeResourceExhausted:
		code = pb.CodeTooLarge // the transport's code for a message over its limit
	default:
		return lost(err)
	}
	return &Error{Code: code, Message: message, cause: err}
}

// lost: the request may have arrived, but its answer did not.
func lost(err error) *Error {
	return &Error{Code: pb.CodeOutcomeUnknown, Happened: Maybe, Message: fmt.Sprintf("the answer was lost: %v", err), cause: contextCause(err)}
}

// unavailable: there was no connection, so nothing was sent.
func unavailable(err error) *Error {
	return &Error{Code: pb.CodeUnavailable, Message: fmt.Sprintf("no connection to the node: %v", err), cause: contextCause(err)}
}

// stillConnecting: this node is slow to connect; another may be faster.
func stillConnecting(addr string) *Error {
	return &Error{Code: pb.CodeUnavailable, Message: "no answer from " + addr + " yet", slow: true}
}

// contextCause keeps only a context error as the cause. The text of all other errors is
// already in the message.
func contextCause(err error) error {
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return context.DeadlineExceeded
	case errors.Is(err, context.Canceled):
		return context.Canceled
	}
	return nil
}

package service

import (
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
)

// Later reports whether the command is a call: the machine has executed it, and will answer it later.
func (r *Receipt) Later() bool { return r.Err == fsm.Later }

// The limits of Service.AwaitCalls and of sessions with a timeout.
const (
	// CallsMax is how many calls AwaitCalls takes.
	CallsMax = 512
	// CallEndsBytes is the size at which the result of AwaitCalls ends. Its last answer may exceed that.
	CallEndsBytes = 64 << 10
	// The range of SessionOptions.Timeout.
	SessionTimeoutMin, SessionTimeoutMax = time.Second, 24 * time.Hour
)

// Calls names some calls of one session, by the Tokens of their receipts.
type Calls struct {
	Session SessionID
	// Owner is who asks. Another owner's calls are unknown to it.
	Owner Owner
	// History is that of the numbers. Zero stands for the present one.
	History engine.UUID
	Numbers []uint64
	// NoWait lets AwaitCalls return at once, even if none of the calls has ended.
	NoWait bool
	// Client is as in EventQuery.
	Client string
}

// A CallEnd says how a call has ended.
type CallEnd struct {
	Number uint64
	How    CallEnding
	// Token is the state in which the call ended. Value and Err are the machine's answer, if there is
	// one. Value must not be modified.
	Token Token
	Value []byte
	Err   string
}

// CallEnding is the way in which a call has ended.
type CallEnding uint8

// The ends of a call. Snapshots contain these numbers.
const (
	// Answered: the machine has answered.
	Answered CallEnding = 1
	// GivenUp: the caller gave up before the machine answered.
	GivenUp CallEnding = 2
	// SessionEnded: the session ended before the machine answered.
	SessionEnded CallEnding = 3
	// Unknown: the session made no such call, or the answer is lost or no longer kept, or a durable machine was
	// started again meanwhile. In the last case the machine may still hold the call, so give it up.
	Unknown CallEnding = 4
)

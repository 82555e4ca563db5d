package framework

import (
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
)

// failure is how an attempt to execute a request has ended. Its methods are the node's rule for
// retries, which is the same for commands, reads and all other requests to a leader.
type failure struct {
	err       error
	forwarded bool // the request was for another node
	noForward bool // the client has forbidden forwarding
	retries   int  // attempts before this one
}

// mayRetry reports whether the request is sent again. That requires that it did not happen, and
// that it failed because of the node that was asked. If this node's replica reports an unreachable
// node, that is a third node, which the request needs wherever it runs.
func (f failure) mayRetry() bool {
	return !f.noForward && (mayRetryElsewhere(f.err) || f.forwarded && peer.IsUnreachable(f.err))
}

// pause is how long the node that has failed is not asked again. Another node is asked as soon as
// it is known to lead. There is no pause if this node was only the first guess: it may be about to
// win an election.
func (f failure) pause(tick time.Duration) time.Duration {
	if f.retries == 0 && !f.forwarded {
		return 0
	}
	return tick / 8 << min(f.retries, 3)
}

// patience is how long requests wait for a leader. Requests from a stream wait only briefly on a
// node that has a replica, just long enough to ask the other nodes once. If that replica hears of
// no leader, the node may be cut off, and a stream's client retries on another node.
func patience(stream, hasReplica bool, tick, leaderWait time.Duration) time.Duration {
	if stream && hasReplica {
		return min(tick/4, leaderWait)
	}
	return leaderWait
}

// mayRetryElsewhere reports whether an operation did not happen, but may succeed on another
// replica.
func mayRetryElsewhere(err error) bool {
	var e *engine.Error
	if !errors.As(err, &e) || e.Happened != engine.No {
		return false
	}
	return e.Code == engine.CodeNotLeader || e.Code == engine.CodeStopped || e.Code == engine.CodeNoSuchGroup
}

package router

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
)

// failure is how an attempt to execute a request has ended. Its methods are the node's rule for
// retries, which is the same for commands, reads and all other requests to a leader.
type failure struct {
	err       error
	forwarded bool // the request was for another node
	noForward bool // the client has forbidden forwarding
	inOrder   bool // the request is a command of a stream, which later ones must not overtake
	retries   int  // attempts before this one
}

// mayRetry reports whether the request is sent again. That requires that it did not happen, and
// that it failed because of the node that was asked. If this node's replica reports an unreachable
// node, that is a third node, which the request needs wherever it runs.
//
// A request that must stay in order is sent again only once, and only at once: while it waited for a
// leader, the stream's later commands would pass it.
func (f failure) mayRetry() bool {
	return !f.noForward && (!f.inOrder || f.retries == 0) && (mayRetryElsewhere(f.err) || f.forwarded && peer.IsUnreachable(f.err))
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

// mayRetryElsewhere reports whether an operation did not happen, but may succeed on another
// replica.
func mayRetryElsewhere(err error) bool {
	var e *engine.Error
	if !errors.As(err, &e) || e.Happened != engine.No {
		return false
	}
	return e.Code == engine.CodeNotLeader || e.Code == engine.CodeStopped || e.Code == engine.CodeNoSuchGroup
}

// RetryReason returns what a loop that has just failed again is waiting for. An attempt that ctx has cut
// short got no responses, and takes that for a group without a leader. So the reason before it stands,
// unless the attempt may have had an effect.
func RetryReason(ctx context.Context, before, now error) error {
	if ctx.Err() != nil && before != nil && engine.HappenedOf(now) == engine.No {
		return before
	}
	return KeepUncertainty(before, now)
}

// KeepUncertainty returns an attempt's result. A refusal says nothing about the attempts before it, so it
// becomes "may have happened" if they may have. errors.Is still finds the refusal.
func KeepUncertainty(before, now error) error {
	if before == nil || now == nil || engine.HappenedOf(before) == engine.No || engine.HappenedOf(now) != engine.No {
		return now
	}
	return fmt.Errorf("%w; the last one failed: %w", engine.ErrMaybe.Because("an earlier attempt may have taken effect"), engine.AsError(now))
}

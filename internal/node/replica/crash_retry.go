package replica

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/machine/portion"
	"github.com/diarchy/diarchy/internal/node/replica/internal/deadlines"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
)

// A crash that blames the node halts a state machine like any other, because the blame may be wrong, and only a halted
// group can be resolved. But a full disk gets free space again, so the replica gives its state machine the command again with
// exponential backoff. It counts as halted until a state machine has survived. Any other halt gets one retry when the plugin's
// limits have changed, since a killed process does not always tell which limit it has exceeded.
//
// A retry must not cross a decision about the command. The leader holds its retries back from before it looks at the
// members until the decision is committed, and every member does while it tries another version. A follower cannot
// know of a decision that is not committed. But it acknowledges nothing, and undoes the command when the
// decision arrives (undoCommand).

const (
	retryPauseMin = time.Second
	retryPauseMax = time.Minute

	// A command that fills the node's memory stalls its other groups at each attempt. A restart of the node, as for a
	// higher limit, ends the pause.
	costlyPauseMin = 2 * time.Minute
	costlyPauseMax = time.Hour
)

// retries says when a halted state machine gets its command again. It is safe for concurrent use.
type retries struct {
	mu     sync.Mutex
	at     engine.Position // of the newest halt
	pause  time.Duration
	due    time.Time // zero unless a retry is planned
	trying bool      // from the start of a retry until the halt has ended, or the next state machine is back at the command
	holds  int
	costly bool // the last state machine was killed because it filled the node's memory
}

// died is called with the error that halts a state machine, also after a retry.
func (r *retries) died(cause error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.costly = errors.Is(cause, portion.ErrOutOfMemory)
}

// plan is called when a state machine has come to the command that it is halted at.
func (r *retries) plan(h *service.HaltedCommand, hasNewLimits bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.at != h.Position {
		r.at, r.pause = h.Position, 0
	}
	r.trying, r.due = false, time.Time{}
	if blamesNode(h) || hasNewLimits {
		least, most := retryPauseMin, retryPauseMax
		if r.costly {
			least, most = costlyPauseMin, costlyPauseMax
		}
		r.pause = min(max(2*r.pause, least), most)
		r.due = time.Now().Add(r.pause)
	}
}

// blamesNode reports whether a halt is retried for as long as it lasts.
func blamesNode(h *service.HaltedCommand) bool { return h.NodeFault != "" || h.Restore }

// end is called when the halt has ended.
func (r *retries) end() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.trying, r.due = false, time.Time{}
}

// next returns when to call begin, or false if no retry is planned.
func (r *retries) next() (time.Time, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.due, !r.due.IsZero()
}

// begin reports whether a retry begins now.
func (r *retries) begin() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.due.IsZero() || time.Now().Before(r.due) || r.holds > 0 {
		return false
	}
	r.trying, r.due = true, time.Time{}
	return true
}

func (r *retries) addHolds(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.holds += n
}

func (r *retries) idle() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.trying
}

// holdRetries waits for the end of a retry that is in progress. No other begins until the result is called.
func (g *Group) holdRetries(ctx context.Context) (release func(), _ error) {
	r := &g.a.retries
	r.addHolds(1)
	release = func() { r.addHolds(-1) }
	ctx, cancel := context.WithTimeout(ctx, deadlines.WithinHalf(ctx, poison.Patience))
	defer cancel()
	if g.awaitChange(ctx, r.idle) != nil {
		release()
		return nil, engine.ErrMachineDown.Because("the machine has tried the command again at which it is halted, and is not back yet: " +
			"try again; nothing was changed")
	}
	return release, nil
}

// retryIfDue lets the halted state machine have its command once, if it is time.
func (cr *crashHandler) retryIfDue() bool {
	// The tail of a halted leader's log may be a decision whose proposer has given up waiting.
	if s := cr.source.status(); s.Role == engine.RoleLeader && s.Commit < s.Last || !cr.retries.begin() {
		return false
	}
	cr.log.Info("the halted machine gets its command again, because the node or a limit may have been to blame", "at", cr.life().Halt().What())
	cr.guard.Retry()
	return true
}

// processLimits returns the limits of the newest state machine, if that is a plugin.
func (cr *crashHandler) processLimits() string {
	if p := cr.opened.Process; p != nil {
		return p.Limits
	}
	return ""
}

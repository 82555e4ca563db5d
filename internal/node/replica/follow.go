package replica

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// strandedAfter is how long a replica may lack a leader or a machine before its subscribers
// are told. An election or the restart of a machine is normally over sooner.
const strandedAfter = 3 * time.Second

// patience is strandedAfter, or longer if the node's timeouts make elections take longer.
func (c *GroupConfig) patience() time.Duration {
	return max(strandedAfter, 3*c.Heartbeat, 3*c.Election)
}

// WaitAfter waits until this replica has applied a command after the given state, or until ctx ends
// (see service.Service.WaitAfter).
func (g *Group) WaitAfter(ctx context.Context, after service.Token) (service.Token, error) {
	now, err := g.lookout.enter(ctx, after)
	switch {
	case isEndOf(ctx, err) && after.History != (engine.UUID{}):
		return after, nil
	case isEndOf(ctx, err):
		return service.Token{}, engine.ErrMachineDown.Because("this replica's machine is starting")
	case err != nil:
		return service.Token{}, err
	}
	history := now.History
	now, err = g.lookout.awaitState(ctx, func(t service.Token) bool { return t.History != history || t.Number > after.Number })
	switch {
	case g.closing.Load():
		return service.Token{}, engine.ErrStopped
	case err != nil && !isEndOf(ctx, err):
		return service.Token{}, err
	case now.History != history && !now.Follows(after):
		return service.Token{}, service.HistoryEnded(g.cfg.Identity.Name)
	}
	return now, nil
}

func isEndOf(ctx context.Context, err error) bool { return err != nil && errors.Is(err, ctx.Err()) }

// A lookout waits for whoever follows this replica's commands, events or calls. It also ends the wait if
// the gate closes, or if nothing will come because this replica no longer hears of the group's commands, captures or has stalled.
type lookout struct {
	replica    *shared
	leaders    *leaderships
	stalls     *stalls
	changes    *notify.Signal
	checkEnded func(context.Context, service.Token) error // of Group

	engineStatus func() engine.Status
}

// enter returns this replica's state, if it is of the history of the state that a subscriber has
// seen. A zero history fits every state. The error is ErrNotLeader if this replica cannot tell
// whether that history has ended or is still to come, or if the gate is closed. So it is for a zero
// history if the replica has stalled, because its state is not the present one.
func (l *lookout) enter(ctx context.Context, seen service.Token) (service.Token, error) {
	now, err := l.awaitState(ctx, func(service.Token) bool { return true })
	switch {
	case err != nil || now.History == seen.History:
		return now, err
	case seen.History == (engine.UUID{}):
		return now, l.stalls.check(ctx)
	}
	if err := l.checkEnded(ctx, seen); errors.Is(err, engine.ErrNotLeader) {
		return now, err
	}
	if _, now.Number, _, now.History = l.replica.progress.Get(); now.History != seen.History {
		return now, service.HistoryEnded(l.replica.cfg.Identity.Name)
	}
	return now, nil
}

// awaitState waits until the function accepts this replica's state. It returns the newest
// state, also with an error. It only listens, so it does not wake a group that rests.
func (l *lookout) awaitState(ctx context.Context, accepts func(service.Token) bool) (service.Token, error) {
	for {
		now, moved := l.replica.progress.Watch(accepts)
		if moved == nil {
			return now, l.replica.checkGate(life.Follower)
		}
		if err := l.await(ctx, moved, nil); err != nil {
			return now, err
		}
	}
}

// awaitLoaded waits while the machine loads or replays a state.
func (l *lookout) awaitLoaded(ctx context.Context) error {
	for changed := l.replica.handle.WhileLoading(); changed != nil; changed = l.replica.handle.WhileLoading() {
		if err := l.await(ctx, changed, nil); err != nil {
			return err
		}
	}
	return nil
}

// await waits for a signal on one of two channels, which the applier gives.
func (l *lookout) await(ctx context.Context, one, other <-chan struct{}) error {
	for {
		changed := l.changes.Wait()
		if err := l.replica.checkGate(life.Follower); err != nil {
			return err
		}
		if l.replica.captures.holdsUp() && l.replica.canSendAway(ctx) {
			return errCapturing
		}
		if err := l.stalls.check(ctx); err != nil { // before stranded: an engine that hangs may not know the leader
			return err
		}
		var due <-chan time.Time
		if since, why := l.stranded(); why != nil {
			rest := l.replica.cfg.patience() - time.Since(since)
			if rest <= 0 {
				return why
			}
			due = time.After(rest)
		}
		select {
		case <-one:
			return nil
		case <-other:
			return nil
		case <-changed:
		case <-due:
		case <-l.replica.ctx.Done():
			return engine.ErrStopped
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// errDiskFails is for a replica whose disk keeps it from hearing of a leader. The others may have one, so it has
// a code with which nodes and clients turn to them.
var errDiskFails = engine.ErrNotLeader.Because("this replica has no leader, because its disk hangs or is full: use another node, and see 'diarchy status'")

// stranded returns why this replica gets no new commands, and since when. The error is nil if it
// gets them.
func (l *lookout) stranded() (since time.Time, why error) {
	if since := l.leaders.noneSince(); !since.IsZero() {
		if w := l.engineStatus().Warning; strings.HasPrefix(w, engine.WarningDiskHangs) || strings.HasPrefix(w, engine.WarningDiskFull) {
			return since, errDiskFails
		}
		return since, engine.ErrNoQuorum.Because("this replica of group %q has had no leader for %s: its node is cut off from the others, or the group has lost its quorum",
			l.replica.cfg.Identity.Name, time.Since(since).Round(time.Second))
	}
	if now := l.replica.life(); now.Phase() == life.Down {
		return now.Since(), now.Refusal(life.Query)
	}
	return time.Time{}, nil
}

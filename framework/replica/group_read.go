package replica

import (
	"context"
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// acquire returns the machine to query, with a command number, time and history. The
// machine has executed at least the commands of that history up to that number.
func (g *Group) acquire() (m *heldMachine, number uint64, now int64, history engine.UUID, err error) {
	for {
		_, number, now, history = g.a.progress.get()
		if m, err = g.a.state.acquire(); err != nil {
			return nil, 0, 0, engine.UUID{}, err
		}
		if _, _, _, h := g.a.progress.get(); h == history {
			return m, number, now, history, nil
		}
		g.a.state.release(m)
	}
}

// checkAnswer returns the error for the caller of a query, or nil if the machine's answer can be
// returned. The argument "room" is ReadQuery.AnswerBytes.
func (g *Group) checkAnswer(ctx context.Context, value []byte, err error, room int) error {
	switch {
	case err == nil && len(value) > g.cfg.Limits.ResultBytes:
		return engine.ErrTooLarge.Because("the answer has %d bytes; this group gives up to %d (limits.result_bytes)", len(value), g.cfg.Limits.ResultBytes)
	case err == nil && room > 0 && len(value) > room:
		return engine.ErrTooLarge.Because("the answer has %d bytes, and its caller has room for %d", len(value), room)
	case err == nil:
		return nil
	case errors.Is(err, fsm.ErrUnsupported):
		return engine.ErrUnsupported.Because("this group's machine answers no queries")
	case errors.Is(err, fsm.ErrLost):
		return engine.ErrMachineDown.Because("the machine was lost during the query: %v", err)
	case ctx.Err() != nil, errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return engine.ErrDeadline.Because("the query did not end in time: %v", err)
	}
	return engine.ErrInvalid.Because("query: %v", err)
}

// awaitReadIndex waits until this replica has applied every command that was answered before the call.
func (g *Group) awaitReadIndex(ctx context.Context) error {
	if err := g.checkHalted(); err != nil {
		return err // the machine would never reach the read index
	}
	at, err := g.confirmLeader(ctx)
	if err != nil {
		return err
	}
	return g.awaitApplied(ctx, func() error { return g.a.progress.waitAt(ctx, at) })
}

// awaitToken waits until the client's own writes are applied on this replica.
func (g *Group) awaitToken(ctx context.Context, t service.Token) error {
	if g.sameHistory(t.History) != nil { // the replay, or an entry that is known to be committed, may begin that history
		if err := g.awaitApplied(ctx, g.checkHalted); err != nil {
			return err
		}
		limited, cancel := context.WithTimeout(ctx, g.cfg.patience())
		defer cancel()
		_ = g.a.progress.waitAt(limited, max(g.consensus.status().Commit, g.a.ring.committed()))
	}
	if err := g.checkEnded(ctx, t); err != nil {
		return err
	}
	if err := g.awaitApplied(ctx, func() error { return g.a.progress.waitNumber(ctx, t.Number) }); err != nil {
		return err
	}
	// The client's writes may be lost although the number is reached: a restore can raise
	// the number too. So check the history, which a restore changes.
	return g.sameHistory(t.History)
}

// checkEnded returns nil if this replica is in the token's history, and ErrOtherHistory if that has
// ended. The error is ErrNotLeader if this replica cannot tell whether the history is still to come.
func (g *Group) checkEnded(ctx context.Context, t service.Token) error {
	// Numbers never fall within a group. So only a replica that has not passed the token's number
	// can still come to its history. A follower does not know how much it lacks.
	if _, number, _, history := g.a.progress.get(); t.History != (engine.UUID{}) && history != t.History && number <= t.Number {
		limited, cancel := context.WithTimeout(ctx, g.cfg.patience())
		defer cancel()
		if g.awaitReadIndex(limited) != nil && g.sameHistory(t.History) != nil {
			return engine.ErrNotLeader.Because("this replica of group %q does not have the history %s, perhaps because it is behind", g.cfg.Identity.Name, t.History)
		}
	}
	return g.sameHistory(t.History)
}

func (g *Group) sameHistory(h engine.UUID) error {
	if _, _, _, now := g.a.progress.get(); h != (engine.UUID{}) && h != now {
		return engine.ErrOtherHistory
	}
	return nil
}

// awaitApplied calls a function that waits for progress. The replica also makes progress while its
// machine replays and answers no queries, so awaitApplied then waits for the end of the replay.
func (g *Group) awaitApplied(ctx context.Context, wait func() error) error {
	err := wait()
	if err == nil {
		err = g.a.state.awaitLoaded(ctx)
	}
	if err == nil || errors.Is(err, engine.ErrStopped) || errors.Is(err, engine.ErrHalted) {
		return err
	}
	if down := g.a.checkGate(forQuery); down != nil {
		return down
	}
	return engine.ErrDeadline.Because("this replica has not applied that far in time: %v", err)
}

// leaderAge is how long ago this replica last heard from the leader, -1 if never.
func (g *Group) leaderAge() time.Duration {
	s := g.consensus.status()
	switch {
	case s.Role == engine.RoleLeader:
		return 0
	case s.LeaderContact.IsZero():
		return -1
	}
	return time.Since(s.LeaderContact)
}

// MustLead returns ErrNotLeader, naming the leader, unless this replica leads.
func (g *Group) MustLead() error {
	if s := g.consensus.status(); s.Role != engine.RoleLeader {
		return NotLeader(s)
	}
	return nil
}

// NotLeader returns an ErrNotLeader with the leader that the status names.
func NotLeader(s engine.Status) error {
	e := *engine.ErrNotLeader
	e.Leader = s.Leader
	return &e
}

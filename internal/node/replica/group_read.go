package replica

import (
	"context"
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// A barrier holds a request back until this replica's state is new enough for it. It is safe for concurrent use.
type barrier struct {
	*member
	leaderLoop *leaderLoop
}

// awaitReadIndex waits until this replica has applied every command that was answered before the call.
func (b *barrier) awaitReadIndex(ctx context.Context) error {
	if err := b.leaderLoop.checkHalted(); err != nil {
		return err // the machine would never reach the read index
	}
	at, err := b.confirmLeader(ctx)
	if err != nil {
		return err
	}
	return b.awaitPosition(ctx, at)
}

// awaitPosition waits until the machine answers with the log up to a position.
func (b *barrier) awaitPosition(ctx context.Context, at engine.Position) error {
	return b.awaitApplied(ctx, func() error { return b.progress.WaitAt(ctx, at) })
}

// awaitToken waits until the client's own writes are applied on this replica.
func (b *barrier) awaitToken(ctx context.Context, t service.Token) error {
	if b.sameHistory(t.History) != nil { // the replay, or an entry that is known to be committed, may begin that history
		if err := b.awaitApplied(ctx, b.leaderLoop.checkHalted); err != nil {
			return err
		}
		limited, cancel := context.WithTimeout(ctx, b.cfg.patience())
		defer cancel()
		_ = b.progress.WaitAt(limited, max(b.consensus.status().Commit, b.queue.Committed()))
	}
	if err := b.checkEnded(ctx, t); err != nil {
		return err
	}
	if err := b.awaitApplied(ctx, func() error { return b.progress.WaitNumber(ctx, t.Number) }); err != nil {
		return err
	}
	// The client's writes may be lost although the number is reached: a restore can raise
	// the number too. So check the history, which a restore changes.
	return b.sameHistory(t.History)
}

// checkEnded returns nil if this replica is in the token's history, and ErrOtherHistory if that has
// ended. The error is ErrNotLeader if this replica cannot tell whether the history is still to come.
func (b *barrier) checkEnded(ctx context.Context, t service.Token) error {
	// Numbers never fall within a group. So only a replica that has not passed the token's number
	// can still come to its history. A follower does not know how much it lacks.
	if _, number, _, history := b.progress.Get(); t.History != (engine.UUID{}) && history != t.History && number <= t.Number {
		limited, cancel := context.WithTimeout(ctx, b.cfg.patience())
		defer cancel()
		if b.awaitReadIndex(limited) != nil && b.sameHistory(t.History) != nil {
			return engine.ErrNotLeader.Because("this replica of group %q does not have the history %s, perhaps because it is behind", b.cfg.Identity.Name, t.History)
		}
	}
	return b.sameHistory(t.History)
}

func (b *barrier) sameHistory(h engine.UUID) error {
	if _, _, _, now := b.progress.Get(); h != (engine.UUID{}) && h != now {
		return engine.ErrOtherHistory
	}
	return nil
}

// awaitApplied calls a function that waits for progress. The replica also makes progress while its
// machine replays and answers no queries, so awaitApplied then waits for the end of the replay.
func (b *barrier) awaitApplied(ctx context.Context, wait func() error) error {
	err := wait()
	if err == nil {
		err = b.handle.AwaitLoaded(ctx)
	}
	if err == nil || errors.Is(err, engine.ErrStopped) || errors.Is(err, engine.ErrHalted) {
		return err
	}
	if down := b.checkGate(life.Query); down != nil {
		return down
	}
	return engine.ErrDeadline.Because("this replica has not applied that far in time: %v", err)
}

// MustLead returns ErrNotLeader, naming the leader, unless this replica leads.
func (g *Group) MustLead() error { return g.consensus.mustLead() }

func (c *consensus) mustLead() error {
	if s := c.status(); s.Role != engine.RoleLeader {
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

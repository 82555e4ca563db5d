package replica

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A session with a timeout ends by an entry in the log, which the leader proposes. Keep-alives are not in
// the log: they only move the session's deadline in the leader's memory. So each new leader starts all
// timeouts anew, and a session can end late, but never early:
//
//   - The leader moves the deadline first, and then has a quorum confirm that it leads. So any later
//     leader starts the timeout after the keep-alive was sent.
//   - It confirms the keep-alive only if it has not proposed the end itself, and no committed entry ends
//     the session. What earlier leaders have proposed is either at or before the read index, or lost.
//
// The second rule seldom needs the applier, which may be busy for longer than a timeout. The engine announces
// every committed entry, or a snapshot in its place, and the leases note those that may end a session. Once
// the announcements have reached the read index, a keep-alive waits for the applier only up to the last of these.

// KeepAlive, called on the leader, starts a session's timeout anew (see service.Service.KeepAlive).
func (g *Group) KeepAlive(ctx context.Context, id service.SessionID, owner service.Owner) error {
	s := g.consensus.status()
	if s.Role != engine.RoleLeader {
		return NotLeader(s)
	}
	g.leaderLoop.wake()
	// If the session is unknown here, its timeout starts when this replica executes its opening.
	g.a.leases.Extend(uint64(s.Term), id, owner)
	readIndex, err := g.a.confirmLeader(ctx)
	if err == nil {
		err = g.barrier.awaitLease(ctx, id, readIndex)
	}
	if err != nil {
		return err
	}
	if now := g.consensus.status(); now.Role != engine.RoleLeader || now.Term != s.Term {
		return NotLeader(now)
	}
	return g.a.leases.Confirm(id, owner)
}

// leaseRecheck is how soon a waiting keep-alive looks whether it needs less of the applier by now.
const leaseRecheck = 50 * time.Millisecond

// awaitLease waits until no entry up to the read index can still begin or end a session's lease.
func (b *barrier) awaitLease(ctx context.Context, id service.SessionID, readIndex engine.Position) error {
	for {
		needed := readIndex
		if b.queue.Committed() >= readIndex { // first, because an entry is noted before it counts as committed
			needed = min(readIndex, max(b.queue.Installed(), b.leases.SettledAt(id)))
		}
		if b.progress.Position() >= needed {
			return nil
		}
		if err := b.leaderLoop.checkHalted(); err != nil {
			return err // the machine would never get there
		}
		brief, cancel := context.WithTimeout(ctx, leaseRecheck)
		err := b.progress.WaitAt(brief, needed)
		cancel()
		switch {
		case isEndOf(ctx, err):
			return engine.ErrDeadline.Because("this replica has not applied an entry that may open or end the session: %v", err)
		case !isEndOf(brief, err):
			return err
		}
	}
}

// expireSessions proposes the end of the sessions that have timed out. It returns how long it is until
// the next may, and false if there is no session with a timeout.
func (k *timekeeper) expireSessions(ctx context.Context, term uint64) (next time.Duration, some bool) {
	expired, next, some := k.replica.leases.Expire(term, patienceOfLeader)
	if len(expired) == 0 || k.replica.renumbering.Load() || k.proposer.canPropose(ctx) != nil {
		return next, some
	}
	closes := make([]service.Command, len(expired))
	for i, id := range expired {
		closes[i].Data = encodeClose(id, 0)
	}
	ctx, cancel := context.WithTimeout(ctx, patienceOfLeader)
	time.AfterFunc(patienceOfLeader, cancel)
	k.proposer.submit(ctx, engine.KindControl, closes, map[int]error{}, func(int, service.Receipt, error) {})
	return next, some
}

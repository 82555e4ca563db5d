package replica

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/sessions"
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

// KeepAlive, called on the leader, starts a session's timeout anew (see service.Callers).
func (g *Group) KeepAlive(ctx context.Context, id service.SessionID, owner service.Owner) error {
	s := g.consensus.status()
	if s.Role != engine.RoleLeader {
		return NotLeader(s)
	}
	g.office.wake()
	// If the session is unknown here, its timeout starts when this replica executes its opening.
	g.a.leases.extend(uint64(s.Term), id, owner)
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
	return g.a.leases.confirm(id, owner)
}

// awaitLease waits until no entry up to the read index can still begin or end a session's lease.
func (b *barrier) awaitLease(ctx context.Context, id service.SessionID, readIndex engine.Position) error {
	for {
		needed := readIndex
		if b.ring.committed() >= readIndex { // first, because an entry is noted before it counts as committed
			needed = min(readIndex, max(b.ring.installed(), b.leases.settledAt(id)))
		}
		if b.progress.position() >= needed {
			return nil
		}
		if err := b.office.checkHalted(); err != nil {
			return err // the machine would never get there
		}
		brief, cancel := context.WithTimeout(ctx, leaseRecheck)
		err := b.progress.waitAt(brief, needed)
		cancel()
		switch {
		case isEndOf(ctx, err):
			return engine.ErrDeadline.Because("this replica has not applied an entry that may open or end the session: %v", err)
		case !isEndOf(brief, err):
			return err
		}
	}
}

var errNotAlive = &engine.Error{Code: engine.CodeSessionExpired,
	Message: "the session has ended: it has timed out or was closed, or it was never opened with a timeout by this token or certificate; open a new one"}

// expireSessions proposes the end of the sessions that have timed out. It returns how long it is until
// the next may, and false if there is no session with a timeout.
func (k *timekeeper) expireSessions(ctx context.Context, term uint64) (next time.Duration, some bool) {
	expired, next, some := k.replica.leases.expire(term)
	if len(expired) == 0 || k.proposer.canPropose(ctx) != nil {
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

// leases has the deadlines of the sessions with a timeout. Every replica has all of them, but only a
// leader's deadlines count. Like the replica's progress, it does not go back during a replay.
type leases struct {
	mu   sync.Mutex
	term uint64 // in which the deadlines were set
	byID map[service.SessionID]*lease
	next time.Time // no deadline is earlier
	// The newest committed entries that close some session, and that may end all of them.
	anyClosedAt, allEndedAt engine.Position
}

type lease struct {
	owner    service.Owner
	timeout  time.Duration
	deadline time.Time
	ending   bool // its end was proposed in this term; the deadline is when to propose it again
	// queuedUntil is how long a proposed end may still wait on this replica. If it leads again meanwhile,
	// as after a switch of engines, that end can enter the log of the new term.
	queuedUntil time.Time
	closedAt    engine.Position // no later entry that is known to be committed closes the session
}

const (
	// expiriesGap is the least time between two searches for sessions that have timed out.
	expiriesGap = 10 * time.Millisecond
	// expiriesMax is how many are proposed at once, so that clients' commands still find room.
	expiriesMax = 256
	// queuedAtMost is longer than a proposal waits for its turn, or for a seal.
	queuedAtMost = 5 * time.Second
	// leaseRecheck is how soon a waiting keep-alive looks whether it needs less of the applier by now.
	leaseRecheck = 50 * time.Millisecond
)

// noteCommitted gets the entries that the engine announces.
func (ls *leases) noteCommitted(entries []engine.Entry) {
	for i := range entries {
		if entries[i].Kind == engine.KindControl {
			ls.noteControl(&entries[i])
		}
	}
}

func (ls *leases) noteControl(e *engine.Entry) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	switch kind, d := codec.ControlOf(e); kind {
	case codec.ControlOpenSession: // it evicts only sessions without a timeout
	case codec.ControlTick, codec.ControlUpgrade, codec.ControlUpgradeOutcome, codec.ControlDecision, codec.ControlCompare, codec.ControlQuarantine, codec.ControlReadmit,
		codec.ControlRaiseLevel, codec.ControlQuota, codec.ControlGiveUp:
	case codec.ControlCloseSession:
		var id service.SessionID
		copy(id[:], d.Take(len(id)))
		if ls.anyClosedAt = e.Position; ls.byID[id] != nil {
			ls.byID[id].closedAt = e.Position
		}
	default: // a restore, a recovery, or an entry that this release does not know
		ls.allEndedAt = e.Position
	}
}

// settledAt returns a position after which no entry that was noted begins or ends a session's lease.
func (ls *leases) settledAt(id service.SessionID) engine.Position {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if l := ls.byID[id]; l != nil {
		return max(l.closedAt, ls.allEndedAt)
	}
	return math.MaxUint64 // any entry may open the session
}

func (ls *leases) add(s *sessions.Session) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.byID[s.ID] == nil {
		ls.addLocked(s)
	}
}

func (ls *leases) addLocked(s *sessions.Session) {
	if ls.byID == nil {
		ls.byID = map[service.SessionID]*lease{}
	}
	// The session's end may have been noted while it had no lease yet.
	l := &lease{owner: s.Owner(), timeout: s.Timeout, deadline: time.Now().Add(s.Timeout), closedAt: ls.anyClosedAt}
	if ls.byID[s.ID] = l; l.deadline.Before(ls.next) {
		ls.next = l.deadline
	}
}

func (ls *leases) remove(id service.SessionID) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	delete(ls.byID, id)
}

func (ls *leases) replace(t *sessions.Table) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	clear(ls.byID)
	for s := range t.All() {
		if s.Timeout != 0 {
			ls.addLocked(s)
		}
	}
}

// enter starts all timeouts anew if the term is new. The caller holds mu.
func (ls *leases) enter(term uint64, now time.Time) {
	if term <= ls.term {
		return
	}
	ls.term, ls.next = term, now
	for _, l := range ls.byID {
		l.deadline, l.ending = now.Add(l.timeout), false
	}
}

func (ls *leases) extend(term uint64, id service.SessionID, sender service.Owner) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	now := time.Now()
	ls.enter(term, now)
	if l := ls.live(id, sender); l != nil {
		l.deadline = now.Add(l.timeout)
	}
}

// confirm returns the answer to a keep-alive.
func (ls *leases) confirm(id service.SessionID, sender service.Owner) error {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	switch l := ls.live(id, sender); {
	case l == nil:
		return errNotAlive
	case time.Now().Before(l.queuedUntil):
		return engine.ErrBusy.Because("the session had timed out, and it is not yet known whether it ends; retry")
	}
	return nil
}

func (ls *leases) live(id service.SessionID, sender service.Owner) *lease {
	if l := ls.byID[id]; l != nil && !l.ending && sessions.Allows(l.owner, sender) {
		return l
	}
	return nil
}

// expire returns the sessions whose end is to be proposed now. The other results are those of
// timekeeper.expireSessions.
func (ls *leases) expire(term uint64) (expired []service.SessionID, next time.Duration, some bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	now := time.Now()
	if ls.enter(term, now); !now.Before(ls.next) {
		next = service.SessionTimeoutMax
		for id, l := range ls.byID {
			if !now.Before(l.deadline) && len(expired) < expiriesMax {
				expired, l.deadline, l.ending = append(expired, id), now.Add(patienceOfLeader), true
				l.queuedUntil = now.Add(queuedAtMost)
			}
			next = min(next, l.deadline.Sub(now))
		}
		ls.next = now.Add(max(next, expiriesGap))
	}
	return expired, ls.next.Sub(now), len(ls.byID) > 0
}

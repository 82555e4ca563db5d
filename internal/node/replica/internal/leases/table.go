package leases

import (
	"math"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
)

// Table has the deadlines of the sessions with a timeout. Every replica has all of them, but only a
// leader's deadlines count. Like the replica's progress, it does not go back during a replay.
// The zero value has none.
type Table struct {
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
)

// NoteCommitted gets the entries that the engine announces.
func (ls *Table) NoteCommitted(entries []engine.Entry) {
	for i := range entries {
		if entries[i].Kind == engine.KindControl {
			ls.noteControl(&entries[i])
		}
	}
}

func (ls *Table) noteControl(e *engine.Entry) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	switch kind, d := codec.ControlOf(e); kind {
	case codec.ControlOpenSession: // it evicts only sessions without a timeout
	case codec.ControlTick, codec.ControlUpgrade, codec.ControlUpgradeOutcome, codec.ControlDecision, codec.ControlCompare, codec.ControlQuarantine, codec.ControlReadmit,
		codec.ControlRaiseLevel, codec.ControlQuota, codec.ControlGiveUp, codec.ControlHandoverNote,
		codec.ControlCheckStates, codec.ControlStateResults, codec.ControlLimits, codec.ControlConsumer, codec.ControlExpireResults, codec.ControlPurge,
		codec.ControlSeed:
	case codec.ControlCloseSession:
		ls.noteClose(&d, e.Position)
	case codec.ControlSessions:
		for len(d.Rest) > 0 {
			if part := (codec.Decoder{Rest: d.Bytes()}); codec.Control(part.Byte()) == codec.ControlCloseSession {
				ls.noteClose(&part, e.Position)
			}
		}
	default: // a restore, a recovery, or an entry that this release does not know
		ls.allEndedAt = e.Position
	}
}

func (ls *Table) noteClose(d *codec.Decoder, at engine.Position) {
	var id service.SessionID
	copy(id[:], d.Take(len(id)))
	ls.anyClosedAt = at
	if lease := ls.byID[id]; lease != nil {
		lease.closedAt = at
	}
}

// SettledAt returns a position after which no entry that was noted begins or ends a session's lease.
func (ls *Table) SettledAt(id service.SessionID) engine.Position {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if l := ls.byID[id]; l != nil {
		return max(l.closedAt, ls.allEndedAt)
	}
	return math.MaxUint64 // any entry may open the session
}

// Add gives a lease to a session that has none.
func (ls *Table) Add(s *sessions.Session) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.byID[s.ID] == nil {
		ls.addLocked(s)
	}
}

func (ls *Table) addLocked(s *sessions.Session) {
	if ls.byID == nil {
		ls.byID = map[service.SessionID]*lease{}
	}
	// The session's end may have been noted while it had no lease yet.
	l := &lease{owner: s.Owner(), timeout: s.Timeout, deadline: time.Now().Add(s.Timeout), closedAt: ls.anyClosedAt}
	if ls.byID[s.ID] = l; l.deadline.Before(ls.next) {
		ls.next = l.deadline
	}
}

// Remove forgets a session that has ended.
func (ls *Table) Remove(id service.SessionID) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	delete(ls.byID, id)
}

// Replace drops all leases, and gives a new one to each of these sessions that has a timeout.
func (ls *Table) Replace(t *sessions.Table) {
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
func (ls *Table) enter(term uint64, now time.Time) {
	if term <= ls.term {
		return
	}
	ls.term, ls.next = term, now
	for _, l := range ls.byID {
		l.deadline, l.ending = now.Add(l.timeout), false
	}
}

// Extend starts a session's timeout anew, unless its end was proposed in this term.
func (ls *Table) Extend(term uint64, id service.SessionID, sender service.Owner) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	now := time.Now()
	ls.enter(term, now)
	if l := ls.live(id, sender); l != nil {
		l.deadline = now.Add(l.timeout)
	}
}

// Confirm returns the answer to a keep-alive.
func (ls *Table) Confirm(id service.SessionID, sender service.Owner) error {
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

func (ls *Table) live(id service.SessionID, sender service.Owner) *lease {
	if l := ls.byID[id]; l != nil && !l.ending && sessions.Allows(l.owner, sender) {
		return l
	}
	return nil
}

// Expire returns the sessions whose end is to be proposed now. It returns them again after "retry" if they are
// still there. It also returns how long it is until the next may end, and whether there is any lease.
func (ls *Table) Expire(term uint64, retry time.Duration) (expired []service.SessionID, next time.Duration, some bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	now := time.Now()
	if ls.enter(term, now); !now.Before(ls.next) {
		next = service.SessionTimeoutMax
		for id, l := range ls.byID {
			if !now.Before(l.deadline) && len(expired) < expiriesMax {
				expired, l.deadline, l.ending = append(expired, id), now.Add(retry), true
				l.queuedUntil = now.Add(queuedAtMost)
			}
			next = min(next, l.deadline.Sub(now))
		}
		ls.next = now.Add(max(next, expiriesGap))
	}
	return expired, ls.next.Sub(now), len(ls.byID) > 0
}

var errNotAlive = &engine.Error{Code: engine.CodeSessionExpired,
	Message: "the session has ended: it has timed out or was closed, or it was never opened with a timeout by this token or certificate; open a new one"}

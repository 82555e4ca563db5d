package replica

import (
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// leadershipsMax is the number of changes of leader that a replica remembers.
const leadershipsMax = 8

// leaderships records the newest changes of leader that a replica saw. The zero value
// is ready. Safe for concurrent use.
type leaderships struct {
	mu    sync.Mutex
	count uint64               // all changes since the replica started
	won   uint64               // those that made this replica the leader without a handover
	list  []service.Leadership // newest last
	// leader is the current leader. While the status names none, this field has the previous leader,
	// and lastContact is when that leader was last heard from. Otherwise lastContact is zero.
	leader      engine.NodeID
	leads       bool // this replica is "leader"
	lastContact time.Time
	lostAt      time.Time // since when the status names no leader; zero while it names one
	leaving     leaving
}

// leaving says why and when this replica began to end its term. It is zero if it has not.
type leaving struct {
	term  engine.Term
	why   string
	since time.Time
}

// observe must be called after each change of the engine's status. It records a change of leader
// if the status names a new leader or a new term. It gets the TermBase of the replica's era: a leader
// that goes on leading on another engine is recorded, but not counted.
func (l *leaderships) observe(s *engine.Status, termBase engine.Term, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.Leader == "" {
		l.lose(s, now)
		return
	}
	lastContact := l.lastContact
	l.lostAt, l.lastContact, l.leads = time.Time{}, time.Time{}, s.Role == engine.RoleLeader
	if s.Leader == l.leader && s.Term == l.list[len(l.list)-1].Term {
		return
	}
	e := service.Leadership{Term: s.Term, Leader: s.Leader, Before: l.leader, At: now, Handed: s.Handed}
	if l.leaving.why != "" && s.Term > l.leaving.term {
		e.Handed, e.Why, lastContact = true, l.leaving.why, l.leaving.since
	}
	if !lastContact.IsZero() && l.leader != "" {
		e.Gap = max(0, now.Sub(lastContact))
	}
	if n := len(l.list); n == 0 || s.Leader != l.leader || l.list[n-1].Term >= termBase || s.Term < termBase {
		l.count++
	}
	if s.Role == engine.RoleLeader && !s.Handed && s.Leader != l.leader { // on vsr, a change of voters begins a term too
		l.won++
	}
	l.leaving, l.leader = leaving{}, s.Leader
	if len(l.list) == leadershipsMax {
		l.list = slices.Delete(l.list, 0, 1)
	}
	l.list = append(l.list, e)
}

// lose notes a status without a leader. Only the first one counts: later, an engine may report a candidate's
// messages as contact. A replica that has led has heard from no leader since before its term.
func (l *leaderships) lose(s *engine.Status, now time.Time) {
	if !l.lostAt.IsZero() {
		return
	}
	l.lostAt, l.lastContact = now, s.LeaderContact
	if l.leads {
		l.lastContact = now
	}
}

// handOver calls a function that ends this replica's term. Unless that fails, the next change of leader
// is recorded with the given reason.
func (l *leaderships) handOver(term engine.Term, why string, end func() error) error {
	l.noteLeaving(leaving{term, why, time.Now()})
	err := end()
	if err != nil {
		l.noteLeaving(leaving{})
	}
	return err
}

func (l *leaderships) noteLeaving(now leaving) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.leaving = now
}

// noneSince returns since when this replica knows no leader; zero if it knows one.
func (l *leaderships) noneSince() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lostAt
}

func (l *leaderships) newest() []service.Leadership {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.list)
}

// LeaderChanges returns how many changes of leader this replica has seen.
func (g *Group) LeaderChanges() uint64 {
	g.leaders.mu.Lock()
	defer g.leaders.mu.Unlock()
	return g.leaders.count
}

// ElectionsWon returns how often this replica has become the leader without a handover. Only the
// winner counts, because a follower cannot tell an election from a handover.
func (g *Group) ElectionsWon() uint64 {
	g.leaders.mu.Lock()
	defer g.leaders.mu.Unlock()
	return g.leaders.won
}

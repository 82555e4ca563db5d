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
	// leader is the current leader. While the group has no leader, this field has the
	// previous leader, and lastContact is when that leader was last heard from.
	leader      engine.NodeID
	lastContact time.Time
	lostAt      time.Time // since when the status names no leader; zero while it names one
	// handOverReason is why this replica started to hand over leadership in
	// handOverTerm.
	handOverReason string
	handOverTerm   engine.Term
}

// observe must be called after each change of the engine's status. It records a change of leader
// if the status names a new leader or a new term. It gets the TermBase of the replica's era: a leader
// that goes on leading on another engine is recorded, but not counted.
func (l *leaderships) observe(s *engine.Status, termBase engine.Term, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.Leader != "" {
		l.lostAt = time.Time{}
	} else if l.lostAt.IsZero() {
		l.lostAt = now
	}
	if s.Leader == "" || s.Leader == l.leader && len(l.list) > 0 && s.Term == l.list[len(l.list)-1].Term {
		if s.Leader == "" && !s.LeaderContact.IsZero() {
			l.lastContact = s.LeaderContact
		}
		return
	}
	e := service.Leadership{Term: s.Term, Leader: s.Leader, Before: l.leader, At: now, Handed: s.Handed}
	if !l.lastContact.IsZero() && l.leader != "" {
		e.Gap = max(0, now.Sub(l.lastContact))
	}
	if l.handOverReason != "" && s.Term > l.handOverTerm {
		e.Handed, e.Why = true, l.handOverReason
	}
	if n := len(l.list); n == 0 || s.Leader != l.leader || l.list[n-1].Term >= termBase || s.Term < termBase {
		l.count++
	}
	if s.Role == engine.RoleLeader && !s.Handed && s.Leader != l.leader { // on vsr, a change of voters begins a term too
		l.won++
	}
	l.handOverReason, l.leader, l.lastContact = "", s.Leader, time.Time{}
	if len(l.list) == leadershipsMax {
		l.list = slices.Delete(l.list, 0, 1)
	}
	l.list = append(l.list, e)
}

// handOver calls a function that ends this replica's term. Unless that fails, the next change of leader
// is recorded with the given reason.
func (l *leaderships) handOver(term engine.Term, why string, end func() error) error {
	l.noteHandOver(term, why)
	err := end()
	if err != nil {
		l.noteHandOver(term, "")
	}
	return err
}

func (l *leaderships) noteHandOver(term engine.Term, why string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.handOverReason, l.handOverTerm = why, term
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

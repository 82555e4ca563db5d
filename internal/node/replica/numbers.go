package replica

import (
	"cmp"
	"context"
	"encoding/binary"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
)

// Clients keep command numbers as revisions and fencing tokens, often without the history.
// So no number should be given out twice. But after a restore, or a recovery from a lost quorum,
// nobody knows how far the lost history had counted. The numbers then jump to the leader's
// clock in microseconds, which is ahead of every group that executes less than a million
// commands a second on average. The clock is in the entry's header, so all replicas jump alike.
//
// A restore has an entry of its own. A recovery has none, because it happens while the node is
// stopped. So the replicas of a recovered group take no commands until the log has a
// codec.ControlRecovered for the group's present incarnation.
//
// A group that has the name of a destroyed one jumps too. It needs no entry for that, because its first command has a clock.
// Until then its number is 0, so it counts as empty.
//
// The jump cannot cover commands that the survivors hold without knowing whether they are committed.
// These must keep their numbers, because they may have been acknowledged, and later commands may
// name these numbers. If a lost leader had replaced them, their numbers are given out twice.

// jumpMax limits the jump if a clock is wrong by a century. The numbers after it stay below 2^53,
// so JSON parsers that use floating point read them exactly.
const jumpMax = 1 << 52

// numberAfterLoss returns the number after which a group counts on. It gets the highest number
// that the group knows of, and the leader's clock in Unix nanoseconds.
func numberAfterLoss(known uint64, clock int64) uint64 {
	return max(known, uint64(min(max(clock/int64(time.Microsecond), 0), jumpMax)))
}

// jumpsAfter reports whether the command after a number gets its own from the clock.
func (c *GroupConfig) jumpsAfter(last uint64) bool { return last == 0 && c.Recreated }

// numberAfter returns the number of the next command, whose header has the given clock.
func (c *GroupConfig) numberAfter(last uint64, clock int64) uint64 {
	if c.jumpsAfter(last) {
		last = numberAfterLoss(last, clock)
	}
	return last + 1
}

var errRenumbering = engine.ErrNotLeader.Because("the group was recovered, and this replica takes commands only when a leader has executed its log; retry")

// checkRenumbered returns an error while a recovered group takes no commands and opens no sessions.
func (p *proposer) checkRenumbered() error {
	if !p.renumbering.Load() {
		return nil
	}
	return cmp.Or(p.consensus.mustLead(), p.checkLoaded(), error(errRenumbering))
}

var errNotLoaded = engine.ErrBusy.Because("a restore has created this group, and its leader has not loaded the data yet: " +
	"retry, and if this lasts, run the restore again")

// checkLoaded returns an error while a group that a restore has created is empty. A single command would make the
// next attempt of a failed restore keep the group.
func (p *proposer) checkLoaded() error {
	if !p.awaitsRestore() {
		return nil
	}
	return cmp.Or(p.consensus.mustLead(), error(errNotLoaded))
}

// awaitsRestore goes by the numbers, which jump at a restore. So do the group's health, its backups and the next restore.
func (s *shared) awaitsRestore() bool {
	if !s.cfg.RestoreFirst {
		return false
	}
	_, number, _, _ := s.progress.Get()
	return number == 0
}

// renumber lets the leader of a recovered group take commands. After a failure, its next round
// calls it again.
func (l *leader) renumber(ctx context.Context) {
	if !l.renumbering.Load() || !l.handle.IsHealthy(patienceOfLeader) {
		return
	}
	wait, cancel := context.WithTimeout(ctx, patienceOfLeader)
	defer cancel()
	switch {
	case l.group.barrier.awaitReadIndex(wait) != nil: // only the whole log tells the group's level
	case l.level.Load() < level.NumbersJump:
		l.renumbering.Store(false)
	case l.awaitsRestore(): // the jump would pass for that restore
	case l.renumbering.Load():
		l.propose(ctx, binary.AppendUvarint([]byte{byte(codec.ControlRecovered)}, uint64(l.cfg.Identity.Incarnation)))
	}
}

// renumberFirst keeps a tick from getting ahead of the jump. Consumers would take its events for some that have survived.
func (p *proposer) renumberFirst(ctx context.Context, kind codec.Control) error {
	makesTick := kind == codec.ControlTick || kind == codec.ControlCloseSession || kind == codec.ControlSessions || kind == codec.ControlGiveUp
	if !makesTick || !p.renumbering.Load() || p.awaitsRestore() {
		return nil
	}
	if _, l := p.leaderLoop.current(); l != nil {
		l.renumber(ctx)
	}
	return p.checkRenumbered()
}

// recovered executes a codec.ControlRecovered. Only the first entry for an incarnation counts.
func (a *applier) recovered(d *codec.Decoder, clock int64, at engine.Position) error {
	incarnation := uint32(d.Uvarint())
	if d.Bad {
		return unknownEntry(at, errUnknownControl)
	}
	if incarnation <= a.st.incarnation {
		return nil
	}
	before := a.st.number
	a.st.number = numberAfterLoss(before, clock)
	a.tail.Jump(before+1, a.st.number+1)
	a.st.sessions = sessions.New(a.st.limits.Limits) // an ordered session would wait for ever for its lost commands
	a.st.consumers.Rewind()
	a.publishUsage() // before setIncarnation lets consumers fetch
	a.setIncarnation(incarnation)
	if a.isNew(at) {
		a.log.Info("the group was recovered: its command numbers jump", "number", a.st.number)
	}
	return a.endAllSessions(at)
}

func (a *applier) setIncarnation(incarnation uint32) {
	if a.st.incarnation = incarnation; incarnation == a.cfg.Identity.Incarnation {
		a.renumbering.Store(false)
	}
}

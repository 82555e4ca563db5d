package archive

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A tip is the end of a line, as its names tell it.
type tip struct {
	// The store has the log from "from" to "end" without a hole.
	from engine.Position
	end  service.LogPoint
	// newest is the last state; nil if there is none.
	newest *state
	// These count the pieces after that state, and setBack says that the group's time goes back in them.
	count, bytes int64
	setBack      bool
	// since is the time of the first of these pieces that has one, or 0.
	since int64
	// overlap has the ends of the last two of these pieces that overlap. They had different writers.
	overlap []service.LogPoint
	// notes are the last (see lastNotes).
	notes []note
	// recent has all pieces that end after the position recentAfter. These are at least the last, and those that it overlaps.
	recent      []piece
	recentAfter engine.Position
	signposts   []string
}

// readTip goes back to the state before the newest, because that may have overtaken the pieces.
func (l Line) readTip(ctx context.Context) (*tip, error) {
	states, notes, err := l.statesAndNotes(ctx)
	if err != nil {
		return nil, err
	}
	t := &tip{notes: lastNotes(notes)}
	if n := len(states); n > 0 {
		if t.newest, t.end = &states[n-1], states[n-1].LogPoint; n > 1 && !t.newest.anew {
			t.end = states[n-2].LogPoint
		}
	}
	t.recentAfter = t.end.Position
	runs := []run{{t.end.Position, t.end}}
	for p, err := range l.piecesAndSignposts(ctx, t.end.Position, &t.signposts) {
		if err != nil {
			return nil, err
		}
		runs = extend(runs, run{p.after, p.LogPoint})
		t.add(p)
		t.trim()
	}
	t.from = runs[len(runs)-1].after
	return t, nil
}

func (t *tip) add(p piece) {
	if t.newest != nil && p.Position > t.newest.Position {
		t.count, t.bytes = t.count+1, t.bytes+p.size
		t.since = cmp.Or(t.since, p.Time)
		t.setBack = t.setBack || p.Time < t.end.Time && p.after >= t.newest.Position
		if t.count > 1 && p.after < t.end.Position {
			t.overlap = []service.LogPoint{t.end, p.LogPoint}
		}
	}
	t.end, t.recent = p.LogPoint, append(t.recent, p)
}

// trim shortens the field "recent".
func (t *tip) trim() {
	if n := len(t.recent); n > 0 {
		t.recentAfter = max(t.recentAfter, t.recent[n-1].after)
		t.recent = slices.DeleteFunc(t.recent, func(p piece) bool { return p.Position <= t.recentAfter })
	}
}

// isCurrent reports whether the store has the recent pieces, no others after them or among them, and no new signpost.
func (t *tip) isCurrent(ctx context.Context, l Line) (bool, error) {
	var signposts []string
	seen := 0
	for p, err := range l.piecesAndSignposts(ctx, t.recentAfter, &signposts) {
		if err != nil || seen == len(t.recent) || p.name() != t.recent[seen].name() {
			return false, err
		}
		seen++
	}
	return seen == len(t.recent) && slices.Equal(signposts, t.signposts), nil
}

// hasNewestState reports whether the field "newest" still matches the store.
func (t *tip) hasNewestState(ctx context.Context, l Line) (bool, error) {
	states, err := l.states(ctx)
	if err != nil {
		return false, err
	}
	if len(states) == 0 {
		return t.newest == nil, nil
	}
	return t.newest != nil && t.newest.name() == states[len(states)-1].name(), nil
}

// joints returns points at which a restore of the end may pass from one writer's objects to another's.
func (t *tip) joints() []service.LogPoint {
	if t.newest == nil {
		return nil
	}
	return append([]service.LogPoint{t.newest.LogPoint}, t.overlap...)
}

// last returns the furthest point that the line has: its end, or a state that has overtaken that.
func (t *tip) last() service.LogPoint {
	if t.newest != nil && t.newest.Position > t.end.Position {
		return t.newest.LogPoint
	}
	return t.end
}

// ran returns the last time at which the group is known to have run on this line.
func (t *tip) ran(m mark) int64 { return max(t.last().Time, m.asOf(m.End)) }

func (t *tip) isEmpty() bool { return t.newest == nil && t.end.Position == 0 }

// isRooted reports whether the end can be restored.
func (t *tip) isRooted() bool { return t.newest != nil && t.newest.Position >= t.from }

// noted returns the position of the last note, or 0.
func (t *tip) noted() engine.Position {
	if len(t.notes) == 0 {
		return 0
	}
	return t.notes[0].at
}

// hasBuild reports whether the notes know that a build executes the log.
func (t *tip) hasBuild(id buildID) bool {
	return id == 0 || slices.ContainsFunc(t.notes, func(n note) bool { return n.build == id })
}

// stateDue reports whether the line needs a state, and the oldest position that will do. It gets the position at which
// the group has last changed its machine: the former one may soon be gone from the nodes.
func (t *tip) stateDue(pace Pace, upgradedAt engine.Position) (atLeast engine.Position, due bool) {
	switch renewed := max(upgradedAt, t.noted()); {
	case !t.isRooted():
		return t.from, true
	case renewed > t.newest.Position:
		return renewed, true
	case t.setBack: // a restore to a time would stop at the entries from the future
		return t.end.Position, true
	}
	return (t.newest.Position+t.end.Position)/2 + 1, pace.outgrows(t.count, t.bytes, t.newest.size)
}

// hasAged reports whether a piece after the newest state is older than the retention, which is 0 if nothing is pruned. Only
// a newer state lets Prune delete that piece, and whatever its commands have deleted from the state before.
func (t *tip) hasAged(now time.Time, retention time.Duration) bool {
	return retention > 0 && t.since != 0 && now.Sub(timeOf(t.since)) >= retention
}

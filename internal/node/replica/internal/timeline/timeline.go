// Package timeline tells from a group's entries whether a point lies in their past, without executing them.
//
// Two copies of a group that have parted use the same positions for different entries. But each entry has the clock of
// its leader in nanoseconds, and the group's time at a position is the highest of these so far. So the time at a
// position stands for the whole past up to there, as a hash would. Unlike a hash, every release has recorded it.
//
// The applier departs from that rule in two ways, which Add allows for: a notice or a tick may add up to NoticeStep, and a restore may
// set the time back to its entry's, or forward to its backup's. And a snapshot may have the time of
// the entry after it: see RunsAhead.
package timeline

import (
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// A Verdict compares a point with the entries.
type Verdict int

// The verdicts.
const (
	Unknown Verdict = iota
	Same
	Differs
)

// NoticeStep is what a tick with notices adds to the time. It is enough to change fsm.Entry.ID.
const NoticeStep = int64(time.Microsecond / 4)

// tolerance covers the notices that one build of a machine gets and another does not.
const tolerance = int64(time.Microsecond)

// A Timeline is what is known of a group's time after some entries.
type Timeline struct {
	// The time is at least "least". It is at most "most" if it is bounded: otherwise it may come from an entry that
	// was not seen. Both are 0 while nothing is known.
	least, most int64
	bounded     bool
	// The number of the last command is at least "number", and exactly that if there was no entry.
	number   uint64
	hasEntry bool
}

// From begins after a point. One without a time says only where the entries begin, unless it is the group's creation.
func From(p service.LogPoint) *Timeline {
	return &Timeline{least: p.Time, most: p.Time, bounded: p.Time != 0 || p.Position == 0, number: p.Number}
}

// Add takes the next entry.
func (t *Timeline) Add(e *engine.Entry) {
	t.hasEntry = true
	var h codec.Header
	if _, err := codec.DecodeEntry(e.Data, &h); err != nil {
		t.least, t.bounded = 0, false
		return
	}
	t.least, t.most = max(t.least, h.Time), max(t.most, h.Time)
	if e.Kind == engine.KindControl {
		t.most += NoticeStep
	}
	if _, restores := codec.RestoredBy(e); restores {
		t.least, t.bounded = h.Time, false
	}
}

// Judge compares a point that has no other entry between it and the last that was added.
func (t *Timeline) Judge(p service.LogPoint) Verdict {
	switch {
	case p.Time < t.least-tolerance, p.Number < t.number, t.bounded && !t.hasEntry && p.Number != t.number:
		return Differs
	case p.Time <= t.most+tolerance && (t.bounded || t.least != 0):
		return Same
	case t.bounded:
		return Differs
	}
	return Unknown
}

// RunsAhead reports whether a point has the time of the entry that follows it. A snapshot does if it is taken while
// the applier waits at a control entry, as for the outcome of an upgrade. Judge then finds it too late, although
// that entry's clock proves it to be of the same past.
func RunsAhead(p service.LogPoint, next *engine.Entry) bool {
	var h codec.Header
	_, err := codec.DecodeEntry(next.Data, &h)
	return err == nil && next.Kind == engine.KindControl && max(p.Time-h.Time, h.Time-p.Time) <= tolerance
}

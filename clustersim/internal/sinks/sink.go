// Package sinks has the processes that run durable consumers, their stores, and the checks of what they get.
//
// Read this file first. process.go has the processes, and crew.go what the operator does with them.
package sinks

import (
	"fmt"
	"slices"
	"sync"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/feed"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/trace"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/service"
)

// The names of the checks.
const (
	MissesNothing = "a consumer misses no event"
	StoresOnce    = "a sink with a position stores each event once"
	EventIsTrue   = "an event's id has one content"
	RewindIsTrue  = "a consumer is told what was lost"
	ErrorIsTrue   = "a consumer's error is true"
	Drains        = "a backlog drains"
)

const (
	countTimer    = "a consumer gets a timer's event"
	countRepeated = "a consumer gets an event again"
	countFenced   = "a position fences a replaced process"
	countReplaced = "a consumer's process is replaced"
	countUndone   = "a sink undoes lost events"
	countRebuilt  = "a sink is rebuilt"
	countDrained  = "a backlog has drained"
	countSkipped  = "events are skipped"
	countDeleted  = "a consumer is deleted"
	countResumed  = "the operator resumes a consumer"
)

// Counters returns the names of this package's counters.
func Counters() []string {
	return []string{countTimer, countRepeated, countFenced, countReplaced, countUndone, countRebuilt, countDrained, countSkipped, countDeleted, countResumed}
}

// A sink is the store of one consumer. It outlives all processes, and each method is one transaction.
type sink struct {
	w                  *world.World
	ids                *sync.Map // the *feed.Event of each id in the run, and the first id of each event
	group, name, topic string
	hasPosition        bool

	mu   sync.Mutex
	rows []row // only with a position, which is the id of the last
	got  map[*feed.Event]bool
	// furthest is the delivered event with the highest serial number.
	furthest *feed.Event
	// The events up to these serial numbers may have come before the creation, or may have been skipped.
	createdAt, skippedTo int
	// These are set before the first attempt.
	isDeleted, isResumed bool
}

type row struct {
	id service.EventID
	*feed.Event
}

func (s *sink) fail(check, format string, args ...any) {
	s.w.Fail(check, "consumer %s of %s %s", s.name, s.group, fmt.Sprintf(format, args...))
}

func (s *sink) note(format string, args ...any) {
	s.w.Trace.Printf(trace.History, s.name, "%s: %s", s.group, fmt.Sprintf(format, args...))
}

func (s *sink) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

func (s *sink) position() service.EventID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last().id
}

func (s *sink) hasStoredAfter(serial int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.furthest != nil && s.furthest.Serial > serial
}

// last returns the zero row for an empty store. The caller holds mu.
func (s *sink) last() row {
	if len(s.rows) == 0 {
		return row{}
	}
	return s.rows[len(s.rows)-1]
}

// mayBeGone reports whether the consumer may have ceased to exist, at least for a while. The caller holds mu.
func (s *sink) mayBeGone() bool {
	return s.isDeleted || s.w.Ledger.Expected(s.group, ledger.Destroy, ledger.Recover) || s.w.Ledger.Expected(service.SystemGroup, ledger.Recover)
}

// isOwed reports whether the consumer must get an event, which may be nil. A late attempt to create a consumer can
// follow its deletion. The caller holds mu.
func (s *sink) isOwed(e *feed.Event) bool {
	return e != nil && e.Group == s.group && e.Serial > max(s.createdAt, s.skippedTo) && !s.isDeleted
}

// store judges a batch, and keeps it unless the position is no longer the given one.
func (s *sink) store(previous service.EventID, batch []service.DeliveredEvent) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hasPosition && previous != s.last().id {
		s.w.Count(countFenced)
		return false
	}
	for _, d := range batch {
		e := s.identify(d)
		if e == nil {
			return false
		}
		s.note("stores %s as %s", e, d.ID)
		s.checkBranch(e)
		if before := e.Parent.Last(s.topic); s.isOwed(before) && !s.got[before] {
			s.fail(MissesNothing, "has got %s as %s, but not %s before it", e, d.ID, before)
		}
		if s.hasPosition {
			s.appendRow(row{d.ID, e})
		}
		if s.got[e] {
			s.w.Count(countRepeated)
		} else if e.Topic == feed.TimerTopic {
			s.w.Count(countTimer)
		}
		s.got[e] = true
	}
	return true
}

// identify returns nil if a check has failed.
func (s *sink) identify(d service.DeliveredEvent) *feed.Event {
	e := s.w.Ledger.Feed.Find(d.Data)
	if e == nil || e.Last(s.topic) != e || e.Topic != d.Topic || e.Time != d.Time.UnixNano() || d.Oversized {
		s.fail(EventIsTrue, "selects %s, and has got %s %q at %d as %s, which no machine has emitted for it", s.topic, d.Topic, d.Data, d.Time.UnixNano(), d.ID)
		return nil
	}
	if first, _ := s.ids.LoadOrStore(d.ID, e); first != e {
		s.fail(EventIsTrue, "has got %s as %s, which was the id of %s", e, d.ID, first)
		return nil
	}
	// Two histories can emit equal events, but one cannot.
	if first, _ := s.ids.LoadOrStore(e, d.ID); first != d.ID && s.w.Ledger.Losses(s.group) == 0 {
		s.fail(EventIsTrue, "has got %s as %s, whose id was %s", e, d.ID, first)
		return nil
	}
	return e
}

// checkBranch checks that the consumer does not pass silently from lost events to others. The caller holds mu.
func (s *sink) checkBranch(e *feed.Event) {
	switch {
	case s.furthest == nil || e.Includes(s.furthest):
		s.furthest = e
	case !s.furthest.Includes(e) && !s.isResumed && !s.isDeleted:
		s.fail(RewindIsTrue, "has got %s and %s, which are of different histories, and nobody has resumed it", s.furthest, e)
	}
}

// appendRow checks that the rows stay one branch of the feed, without a gap. The caller holds mu.
func (s *sink) appendRow(r row) {
	switch last, before := s.last(), r.Parent.Last(s.topic); {
	case last.Event == nil:
	case last.Includes(r.Event) || r.id.String() <= last.id.String():
		s.fail(StoresOnce, "has got %s as %s, after %s as %s", r.Event, r.id, last.Event, last.id)
	case before == last.Event || before != nil && before.Serial <= s.skippedTo:
	case r.Includes(last.Event):
		s.fail(MissesNothing, "has got %s after %s, without %s", r.Event, last.Event, before)
	default:
		s.fail(RewindIsTrue, "has got %s, and was not told that %s is lost", r.Event, last.Event)
	}
	s.rows = append(s.rows, r)
}

// rewind undoes the events after the last that has survived. It returns the first of them, or nil. The error was for
// a fetch at a position, and isStale says that another process has changed that since.
func (s *sink) rewind(position, survived service.EventID) (undone *feed.Event, isStale bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.w.Ledger.Losses(s.group) == 0 {
		s.fail(ErrorIsTrue, "is rewound to %s without a restore or recovery", survived)
	}
	if position != s.last().id {
		return nil, true
	}
	s.isResumed = true
	if i := slices.IndexFunc(s.rows, func(r row) bool { return r.id.Compare(survived) > 0 }); i >= 0 {
		s.note("undoes %d events after %s", len(s.rows)-i, survived)
		s.w.Count(countUndone)
		undone, s.rows = s.rows[i].Event, s.rows[:i]
	}
	return undone, false
}

// rejected judges the error of a fetch at a position. If the group's past does not fit that, the store starts again.
func (s *sink) rejected(position service.EventID, code string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.note("at %s: %s: %v", position, code, err)
	switch code {
	case pb.CodeConsumerReplaced:
		s.w.Count(countReplaced)
	case pb.CodeNoSuchConsumer:
		if !s.mayBeGone() {
			s.fail(ErrorIsTrue, "has vanished: %v", err)
		}
	case pb.CodeNoRoom, pb.CodeOverQuota:
		s.fail(ErrorIsTrue, "cannot work for lack of room: %v", err)
	case pb.CodeCompacted, pb.CodeInvalid:
		if position == s.last().id && !s.isDeleted && s.w.Ledger.Losses(s.group) == 0 {
			s.fail(ErrorIsTrue, "is at %s, and has got: %v", position, err)
		}
		if len(s.rows) > 0 && position == s.last().id {
			s.w.Count(countRebuilt)
			s.rows = nil
		}
	}
}

// checkEnd is called when the backlog is empty. The feed had the given event before.
func (s *sink) checkEnd(newest *feed.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := newest.Last(s.topic); s.isOwed(e) && !s.got[e] {
		s.fail(MissesNothing, "has no backlog, but has not got %s", e)
	}
	s.w.Count(countDrained)
}

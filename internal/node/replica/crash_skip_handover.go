package replica

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/deadlines"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
)

// A leader may skip only a command that nobody has been told of, and it cannot know what its predecessor has
// acknowledged. So a leader of a group that skips steps down in three steps:
//
//  1. It takes no more entries, and gives the waiting callers a moment to get their results.
//  2. It fails the callers that are left. From now on it cannot acknowledge a command that is in the log.
//  3. It commits a handover note, which has the last position that it may have acknowledged.
//
// poison.Decider says who may then skip the commands after that position. No step waits for the state machine, because a
// queue of commands that throw can take far longer than a node has to stop. A note that gets lost only costs a halt.

// departure is the state for this. It is safe for concurrent use.
type departure struct {
	// leaving counts the calls of leave that have not ended. The proposer reads it under the lock of the pending.Table.
	leaving atomic.Int32
	// deliveredTo is the last position that was acknowledged before the end of its batch.
	deliveredTo atomic.Uint64
	// notedAt is the position of the newest note that the applier has passed.
	notedAt atomic.Uint64
}

var errLeaving = engine.ErrNotLeader.Because("this replica hands leadership over")

// notePollEvery is how often a leader checks whether its note is committed.
const notePollEvery = 5 * time.Millisecond

// acknowledgedTo returns the last position that this replica may have acknowledged since it was opened. The applier
// publishes a position before it takes that position's callers from the table.
func (s *shared) acknowledgedTo() engine.Position {
	return max(s.progress.Position(), engine.Position(s.departure.deliveredTo.Load()))
}

// leave is called before this replica ends its term on purpose. It uses at most half of the time that ctx has
// left. The replica takes entries again when the result has been called.
func (c *consensus) leave(ctx context.Context) (stay func()) {
	s := c.shared
	if !s.cfg.SkipsCrashes() || !s.allRead(level.HandoverNotes) || c.mustLead() != nil {
		return func() {}
	}
	stay = func() { s.departure.leaving.Add(-1) }
	if s.departure.leaving.Add(1) > 1 {
		return stay
	}
	limit := deadlines.WithinHalf(ctx, 2*patienceOfLeader)
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if drained := s.pending.Drained(); s.handle.IsHealthy(s.cfg.MachineStallAfter) {
		select {
		case <-drained:
		case <-time.After(limit / 2):
		}
	}
	s.pending.FailAll(engine.ErrMaybe.Because("the leader hands over before it has executed the command: it may have happened, or may yet"))
	if answered, last := s.acknowledgedTo(), c.status().Last; answered < last && !c.commitNote(ctx, answered, last) {
		s.log.Info("the handover note was not committed: the next leader may be unable to skip what is left in the log")
	}
	return stay
}

// commitNote proposes a note, which will follow the position "last". It reports whether the note was committed
// before ctx or the term ended. It looks into the log, because the applier may be busy for long.
func (c *consensus) commitNote(ctx context.Context, answered, last engine.Position) (committed bool) {
	s := c.shared
	_, _, groupTime, _ := s.progress.Get()
	s.proposeUnawaited(poison.HandoverNote(answered), groupTime)
	for from := last + 1; ; {
		var err error
		from, err = c.scan(from, func(e *engine.Entry) bool {
			kind, _ := codec.ControlOf(e)
			committed = kind == codec.ControlHandoverNote
			return !committed
		})
		if committed || err != nil || c.mustLead() != nil || !notify.Sleep(ctx, notePollEvery) {
			return committed
		}
	}
}

// proposeUnawaited proposes a control entry that has no waiter. It may be refused or lost.
func (s *shared) proposeUnawaited(body []byte, groupTime int64) {
	entry := codec.AppendEntry(nil, s.origin, 0, groupTime, &service.Command{Data: body}, false)
	s.source.propose([]engine.Proposal{{Kind: engine.KindControl, Data: entry}})
}

// closeNote commits a tick once the state machine has passed a note. Reads now show the commands before the note, so
// it must not stay the last entry of an idle group, from which any later leader would take the right to skip them.
func (l *leader) closeNote(ctx context.Context) {
	at := l.departure.notedAt.Load()
	if at > l.timers.noteClosed && l.handle.IsHealthy(patienceOfLeader) && l.group.proposer.tick(ctx) == nil {
		l.timers.noteClosed = at
	}
}

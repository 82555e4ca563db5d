package enginekit

import (
	"context"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// Reads collects callers of ReadIndex, so that one quorum round of the engine serves all
// of them. An engine that embeds Reads has the method ReadIndex.
//
// Invariant, under mu: the field "next" is nil while "refusal" is set.
type Reads struct {
	wake func()

	mu      sync.Mutex
	refusal *engine.Error
	next    *ReadRound
	began   time.Time   // when TakeIfDue last returned a round
	timer   *time.Timer // calls wake when the next round is due
	timerAt time.Time   // when the timer fires; zero if it is not set
}

// ReadRoundsMax is the largest number of rounds that TakeIfDue lets overlap.
const ReadRoundsMax = 128

// ReadRoundGap returns the least time from the beginning of one quorum round to that of the next,
// if so many rounds are under way.
//
// A read that waited for the round before its own would take one and a half round trips. So rounds
// overlap. But each costs processor time on two nodes, so under load they keep a distance, and the
// reads in between share a round. The distance grows with the number of rounds under way, and thus
// with the square root of the round trip: 0.5 ms at a round trip of 2 ms, about 3 ms at 80 ms.
func ReadRoundGap(underWay int) time.Duration {
	if underWay == 0 {
		return 0
	}
	return time.Duration(max(underWay, 4)) * 125 * time.Microsecond
}

// ReadRound is the answer that several callers of ReadIndex share.
type ReadRound struct {
	callers int
	done    chan struct{}
	calls   []func(engine.Position, error) // see ReadIndexAsync
	at      engine.Position
	err     error
}

// Callers returns how many callers share the round. Call it only after Take.
func (r *ReadRound) Callers() int { return r.callers }

// NewReads returns a Reads that refuses everything, as a replica must while it does not
// lead. The given function is called when there is a round to take, and must not block.
func NewReads(wake func()) *Reads { return &Reads{wake: wake, refusal: engine.ErrNotLeader} }

// ReadIndex implements engine.Engine.
func (q *Reads) ReadIndex(ctx context.Context) (engine.Position, error) {
	round, err := q.join(nil)
	if err != nil {
		return 0, err
	}
	select {
	case <-round.done:
		return round.at, round.err
	case <-ctx.Done():
		return 0, engine.ErrNoQuorum.Because("no majority of the group confirmed this leader: %v", ctx.Err())
	}
}

// ReadIndexAsync implements engine.AsyncReader. The engine calls done in its own goroutine.
func (q *Reads) ReadIndexAsync(done func(engine.Position, error)) {
	if _, err := q.join(done); err != nil {
		done(0, err)
	}
}

// join adds a caller to the next round. If done is not nil, it is called with the round's answer.
func (q *Reads) join(done func(engine.Position, error)) (*ReadRound, error) {
	q.mu.Lock()
	if err := q.refusal; err != nil {
		q.mu.Unlock()
		return nil, err
	}
	first := q.next == nil
	if first {
		q.next = &ReadRound{done: make(chan struct{})}
	}
	round := q.next
	round.callers++
	if done != nil {
		round.calls = append(round.calls, done)
	}
	q.mu.Unlock()
	if first {
		q.wake()
	}
	return round, nil
}

// Open makes ReadIndex accept callers.
func (q *Reads) Open() {
	q.mu.Lock()
	q.refusal = nil
	q.mu.Unlock()
}

// Refuse answers all waiting and all future callers with the given error. The engine must
// still finish the rounds that it has taken.
func (q *Reads) Refuse(why *engine.Error) {
	q.mu.Lock()
	q.refusal = why
	waiting := q.next
	q.next = nil
	q.stopTimer()
	q.mu.Unlock()
	if waiting != nil {
		waiting.Finish(0, why)
	}
}

// Take returns the round of all waiting callers, nil if there are none. Only answers to
// messages that the engine sends after Take may confirm the round.
func (q *Reads) Take() *ReadRound {
	q.mu.Lock()
	defer q.mu.Unlock()
	round := q.next
	q.next = nil
	return round
}

// TakeIfDue is Take for an engine whose rounds can overlap. The argument is the number of its rounds
// that wait for a quorum. The result is also nil if the next round is not due yet (ReadRoundGap). The
// engine is woken when it is due. It must also call TakeIfDue whenever one of its rounds has ended.
func (q *Reads) TakeIfDue(underWay int) *ReadRound {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.next == nil || underWay >= ReadRoundsMax {
		return nil
	}
	now := time.Now()
	if due := q.began.Add(ReadRoundGap(underWay)); now.Before(due) {
		q.setTimer(now, due)
		return nil
	}
	q.stopTimer()
	round := q.next
	q.next, q.began = nil, now
	return round
}

func (q *Reads) setTimer(now, at time.Time) {
	switch {
	case q.timer == nil:
		q.timer = time.AfterFunc(at.Sub(now), q.wake)
	case !at.Equal(q.timerAt):
		q.timer.Reset(at.Sub(now))
	}
	q.timerAt = at
}

func (q *Reads) stopTimer() {
	if !q.timerAt.IsZero() {
		q.timer.Stop()
		q.timerAt = time.Time{}
	}
}

// Finish answers all callers of the round. The engine must call it exactly once.
func (r *ReadRound) Finish(at engine.Position, err error) {
	r.at, r.err = at, err
	close(r.done)
	for _, done := range r.calls {
		done(at, err)
	}
}

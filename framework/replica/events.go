package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// NextEvents waits for events of this replica's machine (see service.EventSource).
func (g *Group) NextEvents(ctx context.Context, q service.EventQuery) (service.EventPage, error) {
	pass := g.a.passFor(forFollower)
	page, err := g.a.events.next(ctx, &g.lookout, q)
	switch refusal := pass.check(); {
	case g.closing.Load():
		return service.EventPage{}, engine.ErrStopped
	case refusal != nil:
		return service.EventPage{}, refusal
	case isEndOf(ctx, err) && page.Position == service.EventPosition{}:
		return page, engine.ErrMachineDown.Because("this replica's machine is starting")
	case isEndOf(ctx, err):
		return page, nil
	}
	return page, err
}

// An eventFeed has the events of a replica's machine, and serves those who follow them.
type eventFeed struct {
	eventRing
	emits atomic.Bool // the machine has Capabilities.Events
}

// next waits for a page. With an error, the page has the position up to which nothing matches.
func (f *eventFeed) next(ctx context.Context, l *lookout, q service.EventQuery) (page service.EventPage, err error) {
	progress, group := &l.replica.progress, l.replica.cfg.Identity.Name
	page.Position = q.After
	now, err := l.enter(ctx, service.Token{History: q.After.History, Number: q.After.Number})
	if err != nil {
		return page, err
	}
	if err := l.replica.state.awaitLoaded(ctx); err != nil { // during a replay, the state and perhaps the machine are old
		return page, err
	}
	if !f.emits.Load() {
		return page, engine.ErrUnsupported.Because("the machine of group %q has no events: its Open does not return Capabilities.Events", group)
	}
	if q.After == (service.EventPosition{}) {
		return service.EventPage{Position: progress.presentEvent()}, nil
	}
	q.After.History = now.History
	for {
		page, w, err := f.read(&q, progress.presentEvent())
		if errors.Is(err, engine.ErrOtherHistory) {
			err = service.HistoryEnded(group)
		}
		if w == nil {
			return page, err
		}
		progress.awaited()
		err = l.await(ctx, w.woken, nil)
		var matched bool
		if q.After, matched = f.leave(w, progress.presentEvent()); err != nil || !matched {
			return service.EventPage{Position: q.After}, err
		}
	}
}

// presentEvent returns a position up to which the ring has got all events.
func (p *appliedProgress) presentEvent() service.EventPosition {
	at, number, _, history := p.get()
	return service.EventPosition{History: history, Number: number, Tick: at, Count: service.AllOutputs}
}

// eventRing keeps a replica's newest events, and wakes those who wait for one. It outlives the machine.
//
// Invariants:
//   - The blocks have all events of the history after "floor" and up to "last", in order.
//   - An event is added before the replica publishes the progress of its command or tick.
//   - No event between a registered waiter's position and "last" matches the waiter's query.
type eventRing struct {
	mu          sync.Mutex
	floor, last service.EventPosition
	blocks      []*eventBlock
	bytes, max  int
	waiters     eventWaiters
	// fresh is the size of the events since the time "refreshed", when all waiters last got a new position.
	fresh     int
	refreshed time.Time
}

// An eventBlock has no pointer for each event, so the garbage collector need not look at them.
type eventBlock struct {
	events []storedEvent
	text   []byte // topics and data; what is written never changes
}

type storedEvent struct {
	number                  uint64
	tick                    engine.Position
	time                    int64
	count, start, dataBytes uint32
	topicBytes              uint16
	tooLarge                bool
}

const (
	storedEventBytes = 40
	eventBlockBytes  = 64 << 10
)

// eventSize is what an event counts in the ring.
func eventSize(o *fsm.Output) int { return storedEventBytes + len(o.Topic) + len(o.Data) }

func (b *eventBlock) size() int { return len(b.events)*storedEventBytes + len(b.text) }

func (e *storedEvent) position(history engine.UUID) service.EventPosition {
	return service.EventPosition{History: history, Number: e.number, Tick: e.tick, Count: e.count}
}

// add stores an event, unless a replay has brought it again. An event with Err was too large.
func (r *eventRing) add(at service.EventPosition, groupTime int64, o *fsm.Output) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if at.History != r.last.History || at.Compare(r.last) <= 0 {
		return
	}
	b := r.openBlock()
	b.events = append(b.events, storedEvent{
		number: at.Number, tick: at.Tick, time: groupTime, count: at.Count,
		start: uint32(len(b.text)), topicBytes: uint16(len(o.Topic)), dataBytes: uint32(len(o.Data)), tooLarge: o.Err != "",
	})
	b.text = append(append(b.text, o.Topic...), o.Data...)
	r.bytes += eventSize(o)
	r.waiters.wakeMatching(o.Topic, r.last)
	r.last = at
}

// openBlock returns the block for the next event.
func (r *eventRing) openBlock() *eventBlock {
	n := len(r.blocks)
	if n > 0 && r.blocks[n-1].size() < eventBlockBytes {
		return r.blocks[n-1]
	}
	next := &eventBlock{}
	if n > 0 {
		full := r.blocks[n-1]
		next.events, next.text = make([]storedEvent, 0, len(full.events)+1), make([]byte, 0, min(len(full.text)+256, eventBlockBytes))
		r.fresh += full.size()
		r.refreshWaiters()
		r.trimLocked(r.max)
	}
	r.blocks = append(r.blocks, next)
	return next
}

// refreshWaiters gives all waiters a new position, long before their old ones leave the ring. Otherwise
// a client that waits for a rare topic could not continue on another replica. The more waiters there
// are, the longer the pauses, so that this takes a small share of a processor.
func (r *eventRing) refreshWaiters() {
	if r.fresh >= r.max/4 && time.Since(r.refreshed) >= time.Duration(r.waiters.count)*time.Millisecond {
		r.fresh, r.refreshed = 0, time.Now()
		r.waiters.wakeAll(r.last, false)
	}
}

func (r *eventRing) trim(bytes int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.trimLocked(bytes)
}

func (r *eventRing) trimLocked(bytes int) {
	for r.bytes > bytes && len(r.blocks) > 1 {
		old := r.blocks[0]
		r.floor = old.events[len(old.events)-1].position(r.floor.History)
		r.bytes -= old.size()
		r.blocks = slices.Delete(r.blocks, 0, 1)
	}
}

// skipTo says that the replica has come to a state without executing the commands before it. The state's
// newest event may be at the given position. The ring starts anew there if it lacks that event.
func (r *eventRing) skipTo(newest service.EventPosition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if newest.History != r.last.History || newest.Compare(r.last) > 0 {
		r.restartLocked(newest)
	}
}

// restartAt drops all events. The ring starts anew after the given position.
func (r *eventRing) restartAt(newest service.EventPosition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.restartLocked(newest)
}

func (r *eventRing) restartLocked(newest service.EventPosition) {
	r.waiters.wakeAll(r.last, true)
	r.floor, r.last, r.blocks, r.bytes = newest, newest, nil, 0
}

// read returns the next page. If that would be empty, it registers a waiter instead, which must leave.
// The position "present" must have been taken before the call.
func (r *eventRing) read(q *service.EventQuery, present service.EventPosition) (service.EventPage, *eventWaiter, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case q.After.History != r.last.History:
		return service.EventPage{}, nil, engine.ErrOtherHistory
	case q.After.Compare(r.floor) < 0:
		return service.EventPage{}, nil, eventsGone(q.After, r.floor)
	}
	events, all := r.collect(q)
	if len(events) == 0 {
		return service.EventPage{}, r.waiters.add(q), nil
	}
	page := service.EventPage{Events: events, Position: events[len(events)-1].Position}
	if all {
		page.Position = later(r.last, present)
	}
	return page, nil, nil
}

// eventsGone is the error for a follower whose position is before the ring's floor.
func eventsGone(after, floor service.EventPosition) error {
	err := engine.ErrCompacted.Because("the events after command %d are no longer kept, only those after command %d: read the state anew, and follow from there",
		after.Number, floor.Number)
	if after.Number == floor.Number { // a new read may well have this number too, so following from there would fail again
		err = engine.ErrCompacted.Because("some events of command %d, or of the timers and notices after it, are no longer kept: follow from the present, and then read the state anew",
			floor.Number)
	}
	err.Index = floor.Number
	return err
}

// collect returns a page's events, and whether no further one matches.
func (r *eventRing) collect(q *service.EventQuery) (events []service.Event, all bool) {
	follows := func(e *storedEvent) bool { return e.position(q.After.History).Compare(q.After) > 0 }
	first := sort.Search(len(r.blocks), func(i int) bool { return follows(&r.blocks[i].events[len(r.blocks[i].events)-1]) })
	size := 0
	for _, b := range r.blocks[first:] {
		for i := sort.Search(len(b.events), func(i int) bool { return follows(&b.events[i]) }); i < len(b.events); i++ {
			e := &b.events[i]
			topic, rest := b.text[e.start:][:e.topicBytes], b.text[e.start+uint32(e.topicBytes):]
			if len(topic) < len(q.Topic) || !q.Prefix && len(topic) > len(q.Topic) || string(topic[:len(q.Topic)]) != q.Topic {
				continue
			}
			event := service.Event{Topic: string(topic), Time: time.Unix(0, e.time), Position: e.position(q.After.History)}
			if q.First {
				return append(events, event), false
			}
			// Short data is copied, because a client that does not read would otherwise keep many blocks alive.
			if event.Data = rest[:e.dataBytes:e.dataBytes]; len(event.Data) < service.EventPageBytes {
				event.Data = bytes.Clone(event.Data)
			}
			if e.tooLarge {
				event.Err = fmt.Sprintf("the data of this event of command %d was over limits.result_bytes, and is lost", e.number)
			}
			events = append(events, event)
			if size += 128 + len(topic) + len(event.Data); size >= service.EventPageBytes {
				return events, false
			}
		}
	}
	return events, true
}

// leave ends a wait. It returns the position before which nothing matches, and whether it is worth
// reading from there. The position "present" must have been taken before the call.
func (r *eventRing) leave(w *eventWaiter, present service.EventPosition) (after service.EventPosition, matched bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiters.remove(w) {
		return later(w.after, later(r.last, present)), false
	}
	return w.after, w.matched
}

func (r *eventRing) isAwaited() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.waiters.count > 0
}

// later returns the later of two positions, or the first if they are of different histories.
func later(a, b service.EventPosition) service.EventPosition {
	if a.History == b.History && b.Compare(a) > 0 {
		return b
	}
	return a
}

package events

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// Ring keeps a replica's newest events, and wakes those who wait for one. It outlives the machine.
//
// Invariants:
//   - The blocks have all events of the history after "floor" and up to "last", in order.
//   - An event is added before the replica publishes the progress of its command or tick.
//   - No event between a registered waiter's position and "last" matches the waiter's query.
type Ring struct {
	mu          sync.Mutex
	floor, last service.EventPosition
	blocks      []*block
	bytes, max  int
	waiters     waiters
	// fresh is the size of the events since the time "refreshed", when all waiters last got a new position.
	fresh     int
	refreshed time.Time
}

// NewRing returns a ring that keeps about so many bytes.
func NewRing(bytesMax int) *Ring { return &Ring{max: bytesMax} }

// A block has no pointer for each event, so the garbage collector need not look at them.
type block struct {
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
	blockBytes       = 64 << 10
)

// Size is what an event counts in the ring.
func Size(o *fsm.Output) int { return storedEventBytes + len(o.Topic) + len(o.Data) }

func (b *block) size() int { return len(b.events)*storedEventBytes + len(b.text) }

func (e *storedEvent) position(history engine.UUID) service.EventPosition {
	return service.EventPosition{History: history, Number: e.number, Tick: e.tick, Count: e.count}
}

// Add stores an event, unless a replay has brought it again. An event with Err was too large.
func (r *Ring) Add(at service.EventPosition, groupTime int64, o *fsm.Output) {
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
	r.bytes += Size(o)
	r.waiters.wakeMatching(o.Topic, r.last)
	r.last = at
}

// openBlock returns the block for the next event.
func (r *Ring) openBlock() *block {
	n := len(r.blocks)
	if n > 0 && r.blocks[n-1].size() < blockBytes {
		return r.blocks[n-1]
	}
	next := &block{}
	if n > 0 {
		full := r.blocks[n-1]
		next.events, next.text = make([]storedEvent, 0, len(full.events)+1), make([]byte, 0, min(len(full.text)+256, blockBytes))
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
func (r *Ring) refreshWaiters() {
	if r.fresh >= r.max/4 && time.Since(r.refreshed) >= time.Duration(r.waiters.count)*time.Millisecond {
		r.fresh, r.refreshed = 0, time.Now()
		r.waiters.wakeAll(r.last, false)
	}
}

// Trim drops the oldest blocks until the others have at most so many bytes, or one is left.
func (r *Ring) Trim(bytes int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.trimLocked(bytes)
}

func (r *Ring) trimLocked(bytes int) {
	for r.bytes > bytes && len(r.blocks) > 1 {
		old := r.blocks[0]
		r.floor = old.events[len(old.events)-1].position(r.floor.History)
		r.bytes -= old.size()
		r.blocks = slices.Delete(r.blocks, 0, 1)
	}
}

// DropThrough drops the events up to a position. Those who wait get a new position, with which they can go on elsewhere.
func (r *Ring) DropThrough(last service.EventPosition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.blocks) > 0 {
		old := r.blocks[0]
		n := sort.Search(len(old.events), func(i int) bool { return old.events[i].position(last.History).Compare(last) > 0 })
		if n == 0 {
			break
		}
		r.floor = old.events[n-1].position(r.floor.History)
		r.bytes -= old.size()
		if n == len(old.events) {
			r.blocks = slices.Delete(r.blocks, 0, 1)
			continue
		}
		start := old.events[n].start
		rest := &block{events: slices.Clone(old.events[n:]), text: bytes.Clone(old.text[start:])}
		for i := range rest.events {
			rest.events[i].start -= start
		}
		r.blocks[0] = rest
		r.bytes += rest.size()
	}
	r.waiters.wakeAll(r.last, false)
}

// SkipTo says that the replica has come to a state without executing the commands before it. The state's
// newest event may be at the given position. The ring starts anew there if it lacks that event.
func (r *Ring) SkipTo(newest service.EventPosition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if newest.History != r.last.History || newest.Compare(r.last) > 0 {
		r.restartLocked(newest)
	}
}

// RestartAt drops all events. The ring starts anew after the given position.
func (r *Ring) RestartAt(newest service.EventPosition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.restartLocked(newest)
}

func (r *Ring) restartLocked(newest service.EventPosition) {
	r.waiters.wakeAll(r.last, true)
	r.floor, r.last, r.blocks, r.bytes = newest, newest, nil, 0
}

// Next returns the next page that has an event. Until there is one, it calls "wait", which must block until the channel
// is closed, or fail. The page is empty after such a failure, and when the query has only got a newer position.
// The function "present" returns a position up to which the ring has got all events.
func (r *Ring) Next(q service.EventQuery, present func() service.EventPosition, wait func(woken <-chan struct{}) error) (service.EventPage, error) {
	for {
		page, w, err := r.read(&q, present())
		if w == nil {
			return page, err
		}
		err = wait(w.woken)
		var matched bool
		if q.After, matched = r.leave(w, present()); err != nil || !matched {
			return service.EventPage{Position: q.After}, err
		}
	}
}

// read returns the next page. If that would be empty, it registers a waiter instead, which must leave.
// The position "present" must have been taken before the call.
func (r *Ring) read(q *service.EventQuery, present service.EventPosition) (service.EventPage, *waiter, error) {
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
func (r *Ring) collect(q *service.EventQuery) (events []service.Event, all bool) {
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

// Newest returns excerpts of up to n of the last events, in their order.
func (r *Ring) Newest(n int) (all []service.SeenEvent) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, b := range slices.Backward(r.blocks) {
		for i := len(b.events) - 1; i >= 0 && len(all) < n; i-- {
			e := &b.events[i]
			topic, rest := b.text[e.start:][:e.topicBytes], b.text[e.start+uint32(e.topicBytes):]
			all = append(all, service.SeenEvent{Number: e.number, Tick: e.tick != 0, Time: time.Unix(0, e.time), Topic: topic, Data: service.ExcerptOf(rest[:e.dataBytes])})
		}
	}
	slices.Reverse(all)
	return all
}

// leave ends a wait. It returns the position before which nothing matches, and whether it is worth
// reading from there. The position "present" must have been taken before the call.
func (r *Ring) leave(w *waiter, present service.EventPosition) (after service.EventPosition, matched bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiters.remove(w) {
		return later(w.after, later(r.last, present)), false
	}
	return w.after, w.matched
}

// IsAwaited reports whether a call of Next waits.
func (r *Ring) IsAwaited() bool {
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

// Verify returns an error unless the blocks are in order between "floor" and "last". It looks only at the ends of each.
func (r *Ring) Verify() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	before, bytes := r.floor, 0
	for _, b := range r.blocks {
		if len(b.events) == 0 || b.events[0].position(before.History).Compare(before) <= 0 {
			return errors.New("a block is empty, or out of order")
		}
		before, bytes = b.events[len(b.events)-1].position(before.History), bytes+b.size()
	}
	if before.Compare(r.last) > 0 || bytes != r.bytes {
		return errors.New("an event is after the last, or the bytes are miscounted")
	}
	return nil
}

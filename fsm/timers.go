package fsm

import (
	"bytes"
	"cmp"
	"container/heap"
	"context"
	"encoding/gob"
	"iter"
	"slices"

	"github.com/diarchy/diarchy/internal/machine/exactjson"
)

// A Timer is a value that is due at a time.
type Timer[T any] struct {
	Key string `json:"key"`
	// At is in Unix nanoseconds, by the group's time.
	At    int64 `json:"at"`
	Value T     `json:"value"`
}

// Timers are the named timers of a machine with Capabilities.Ticks. Keep them in the machine's state:
// [SnapshotJSON] and [SnapshotGob] include them, so they survive restarts and changes of leader. The
// zero value has no timers. Timers are not safe for concurrent use, and a copy must not be changed.
//
// A machine that embeds [Typed] sets Typed.Timers. Any other calls FireContext before each command and in
// each tick, and returns Due as Result.Due.
type Timers[T any] struct {
	queue timerQueue[T]
	byKey map[string]*queuedTimer[T]
	// firing is the time that was given to FireContext, while that runs.
	firing int64
}

// Set sets a timer. It replaces one with the same key.
func (t *Timers[T]) Set(key string, at int64, value T) {
	t.Cancel(key)
	if t.byKey == nil {
		t.byKey = map[string]*queuedTimer[T]{}
	}
	t.byKey[key] = &queuedTimer[T]{Timer: Timer[T]{key, at, value}, isNew: t.firing != 0 && at <= t.firing}
	heap.Push(&t.queue, t.byKey[key])
}

// Cancel removes a timer, and reports whether it was set.
func (t *Timers[T]) Cancel(key string) bool {
	q, ok := t.byKey[key]
	if ok {
		heap.Remove(&t.queue, q.place)
		delete(t.byKey, key)
	}
	return ok
}

// Get returns a timer that has not fired yet.
func (t *Timers[T]) Get(key string) (timer Timer[T], ok bool) {
	if q, ok := t.byKey[key]; ok {
		return q.Timer, true
	}
	return timer, false
}

// Len is the number of timers that are set.
func (t *Timers[T]) Len() int { return len(t.queue) }

// Due returns the time of the next timer, or 0 if none is set.
func (t *Timers[T]) Due() int64 {
	if len(t.queue) == 0 {
		return 0
	}
	return max(t.queue[0].At, 1)
}

// Fire removes and yields the timers that are due, by their times and then by their keys. The loop's
// body may set and cancel timers. One that it sets for the given time or earlier is yielded too.
func (t *Timers[T]) Fire(now int64) iter.Seq[Timer[T]] {
	return t.FireContext(context.Background(), now)
}

// FireContext is Fire with the context of Apply. It calls [TimersFired], so any number of timers may be due at once.
func (t *Timers[T]) FireContext(ctx context.Context, now int64) iter.Seq[Timer[T]] {
	return func(yield func(Timer[T]) bool) {
		defer func() { t.firing = 0 }()
		earlier := len(t.queue) // a limit, even if the loop's body replaces all timers
		for len(t.queue) > 0 && t.queue[0].At <= now {
			first := t.queue[0]
			t.firing = now
			t.Cancel(first.Key)
			if !yield(first.Timer) {
				return
			}
			if !first.isNew && earlier > 0 {
				earlier--
				TimersFired(ctx, 1)
			}
		}
	}
}

// OnFire returns the value for Typed.Timers. The timers must stay at their address, so let Restore
// assign to the state instead of replacing a pointer to it.
func (t *Timers[T]) OnFire(handle func(Timer[T])) Firing {
	return Firing{due: t.Due, fire: func(ctx context.Context, now int64, g *Generator) {
		for timer := range t.FireContext(ctx, now) {
			g.EnterTimer(timer.Key, timer.At)
			handle(timer)
		}
	}}
}

// Firing connects [Timers] with [Typed]. The zero value fires nothing.
type Firing struct {
	fire func(ctx context.Context, now int64, g *Generator)
	due  func() int64
}

// MarshalJSON writes the timers in the order in which they fire.
func (t Timers[T]) MarshalJSON() ([]byte, error) { return exactjson.Marshal(t.sorted()) }

// UnmarshalJSON replaces the timers.
func (t *Timers[T]) UnmarshalJSON(b []byte) error {
	return t.replace(func(all *[]Timer[T]) error { return exactjson.Unmarshal(b, all) })
}

// GobEncode is like MarshalJSON.
func (t Timers[T]) GobEncode() ([]byte, error) {
	var b bytes.Buffer
	err := gob.NewEncoder(&b).Encode(t.sorted())
	return b.Bytes(), err
}

// GobDecode replaces the timers.
func (t *Timers[T]) GobDecode(b []byte) error {
	return t.replace(func(all *[]Timer[T]) (err error) {
		*all, err = RestoreGob[[]Timer[T]](bytes.NewReader(b))
		return err
	})
}

func (t *Timers[T]) sorted() []Timer[T] {
	all := make([]Timer[T], len(t.queue))
	for i, q := range t.queue {
		all[i] = q.Timer
	}
	slices.SortFunc(all, firstDue)
	return all
}

func (t *Timers[T]) replace(decode func(*[]Timer[T]) error) error {
	var all []Timer[T]
	if err := decode(&all); err != nil {
		return err
	}
	*t = Timers[T]{queue: timerQueue[T]{}} // not the zero value: see Calls.GobDecode
	for _, timer := range all {
		t.Set(timer.Key, timer.At, timer.Value)
	}
	return nil
}

func firstDue[T any](a, b Timer[T]) int {
	return cmp.Or(cmp.Compare(a.At, b.At), cmp.Compare(a.Key, b.Key))
}

type queuedTimer[T any] struct {
	Timer[T]
	place int  // in the queue
	isNew bool // it was set by the step in which it is due, so it is no progress
}

// timerQueue implements heap.Interface.
type timerQueue[T any] []*queuedTimer[T]

func (q timerQueue[T]) Len() int           { return len(q) }
func (q timerQueue[T]) Less(i, j int) bool { return firstDue(q[i].Timer, q[j].Timer) < 0 }

func (q timerQueue[T]) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].place, q[j].place = i, j
}

func (q *timerQueue[T]) Push(x any) {
	timer := x.(*queuedTimer[T])
	timer.place = len(*q)
	*q = append(*q, timer)
}

func (q *timerQueue[T]) Pop() any {
	last := len(*q) - 1
	timer := (*q)[last]
	(*q)[last], *q = nil, (*q)[:last]
	return timer
}

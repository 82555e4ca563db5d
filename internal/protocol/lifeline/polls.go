package lifeline

import (
	"cmp"
	"context"
	"maps"
	"runtime"
	"slices"
)

// A poll is a goroutine that waits for some calls with one request at a time. A request cannot be changed,
// and ending it may lose an answer that is on its way. So a new call gets a new poll, and the others go on.
// Only when there are many polls does a new one take over the smallest. So a new call costs, on average, about
// a dozen numbers in requests, however many calls wait.
type poll struct {
	history [16]byte
	calls   map[uint64]*waiter // under Line.mu
	stop    context.CancelFunc
}

const (
	// CallsMax is service.CallsMax.
	CallsMax = 512
	// A session has pollsFree polls, and one more for each CallsMax/2 calls, before it merges mergeMax of them.
	pollsFree, mergeMax = 16, 8
)

// add begins to wait for a call.
func (l *Line) add(c Call) *waiter {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.gathering
	if p == nil || p.history != c.History || len(p.calls) == CallsMax {
		ctx, stop := context.WithCancel(l.ctx)
		p = &poll{history: c.History, calls: map[uint64]*waiter{}, stop: stop}
		l.merge(p)
		l.polls[p], l.gathering = struct{}{}, p
		l.join(func() { l.run(ctx, p) })
	}
	w := &waiter{Call: c, done: make(chan struct{}), poll: p}
	p.calls[c.Number] = w
	l.waiting++
	return w
}

// merge moves the calls of the smallest polls into a new one, if there are too many. It leaves room for
// one more call.
func (l *Line) merge(into *poll) {
	if len(l.polls) < pollsFree+l.waiting/(CallsMax/2) {
		return
	}
	bySize := slices.SortedFunc(maps.Keys(l.polls), func(a, b *poll) int { return cmp.Compare(len(a.calls), len(b.calls)) })
	for _, p := range bySize[:mergeMax] {
		if p.history != into.history || len(into.calls)+len(p.calls) >= CallsMax {
			continue
		}
		for number, w := range p.calls {
			into.calls[number], w.poll = w, into
		}
		l.drop(p)
	}
}

func (l *Line) drop(p *poll) {
	p.stop()
	p.calls = nil
	if delete(l.polls, p); l.gathering == p {
		l.gathering = nil
	}
}

func (l *Line) run(ctx context.Context, p *poll) {
	runtime.Gosched() // receipts come in batches: let their callers join this poll
	for {
		waiters, numbers := l.members(p)
		if len(numbers) == 0 {
			return
		}
		var ends []End
		f := persist(ctx, func() (f *Failure) {
			ends, f = l.remote.Await(ctx, p.history, numbers)
			return f
		})
		for _, end := range ends {
			if w := waiters[end.Number]; w != nil {
				l.settle(w, end, nil)
			}
		}
		if ctx.Err() != nil {
			return
		}
		if f != nil {
			for _, w := range waiters {
				l.settle(w, End{}, f)
			}
		}
	}
}

// members returns the calls for a poll's next request.
func (l *Line) members(p *poll) (map[uint64]*waiter, []uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.gathering == p {
		l.gathering = nil
	}
	return maps.Clone(p.calls), slices.Collect(maps.Keys(p.calls))
}

// settle gives a call its outcome, unless it has one.
func (l *Line) settle(w *waiter, end End, f *Failure) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := w.poll
	if p == nil {
		return
	}
	w.poll, w.end, w.failure = nil, end, f
	close(w.done)
	l.waiting--
	if delete(p.calls, w.Number); len(p.calls) == 0 {
		l.drop(p)
	}
}

package server

import (
	"context"
	"errors"
	"sync"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/protocol/kvwatch"
)

// watchSource lets a watch read from this node's replica, or from any other replica if this
// node has none. The changes come from the machine's answers. Its events only say when to ask, and
// which commands the watch can skip.
type watchSource struct {
	s       *Server
	group   string
	timeout time.Duration // of a read
	last    service.Token // the newest state that this watch has heard of
	// since is the result of sender.since, until the watch has caught up. Later changes are new, whatever the clocks say.
	since int64
	// confirmed is a position up to which the watch has all changes, or gets them before its next wait.
	confirmed service.EventPosition
	shared    *[]byte // the answer in hand, if it is long: see sharedAnswers
	// streamed is where a feed puts the watch's answers. If it is nil, the watch rides on no feed.
	streamed *streamedWatch
}

// How many bytes of changes a watch reads at once, and so holds while its client does not read. On a node
// without a replica, each read takes a round trip.
const watchPageBytes, forwardedWatchPageBytes = 8 << 10, 128 << 10

// skipWithin is how long a watch looks for an event of its keys, to learn which commands it can skip.
const skipWithin = 500 * time.Millisecond

// run is kvwatch.Run with this source. It also ends when the server stops.
func (w *watchSource) run(ctx context.Context, watch *kv.Watch, each func(kvwatch.Step) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(w.s.stopping, cancel)()
	watch.Limit(watchPageBytes)
	if apart(w.requireReplica) != nil {
		watch.Limit(forwardedWatchPageBytes)
		w.streamed = nil
	}
	if w.streamed != nil {
		defer w.s.feeds.enter(keysOf(w.group, watch))()
	}
	for {
		err := kvwatch.Run(ctx, watch, w, each)
		if w.s.isStopping() {
			return errStopping
		}
		at := watch.Position()
		if !errors.Is(err, kv.ErrCompacted) || at == (kv.Position{}) {
			return err
		}
		// Events have no values, so more of them are kept. They may show that the lost changes are of other keys.
		limited, cancel := context.WithTimeout(ctx, skipWithin)
		_, _ = w.skip(limited, watch, w.after(watch))
		if cancel(); watch.Position() == at {
			return err
		}
	}
}

func (w *watchSource) requireReplica() error {
	_, err := w.s.svc.LocalStatus(w.group)
	return err
}

// apart makes a call on a stack of its own. A goroutine keeps the stack that its deepest call has needed,
// and that is most of the memory of an idle watch. A panic reaches the caller, which may recover.
func apart(call func() error) (err error) {
	var done sync.WaitGroup
	var panicked any
	done.Go(func() {
		defer func() { panicked = recover() }()
		err = call()
	})
	if done.Wait(); panicked != nil {
		panic(panicked)
	}
	return err
}

// Ask implements kvwatch.Source.
func (w *watchSource) Ask(ctx context.Context, q []byte, fresh bool) ([]byte, [16]byte, error) {
	if ctx.Err() != nil {
		return nil, [16]byte{}, ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, w.timeout)
	defer cancel()
	if w.since != 0 {
		q = kv.WatchSince(q, w.since)
	}
	query := service.ReadQuery{Data: q, Consistency: service.Stale, After: w.last}
	var a service.Answer
	var err error
	if !fresh {
		a, err = w.s.query(ctx, w.group, query)
	}
	if fresh || err != nil && engine.AsError(err).Code != pb.CodeOtherHistory { // another replica may be able to answer
		a, err = w.askLeader(ctx, query)
	}
	if err == nil {
		w.last = a.Token
	}
	if w.shared = nil; len(a.Value) >= sharedBytesMin {
		w.shared = w.s.watchAnswers.share(a.Value)
		a.Value = *w.shared
	}
	return a.Value, a.Token.History, asWatchError(err)
}

func (w *watchSource) askLeader(ctx context.Context, query service.ReadQuery) (a service.Answer, err error) {
	query.Consistency = service.Linearizable
	err = apart(func() (err error) {
		a, err = w.s.query(ctx, w.group, query)
		return err
	})
	return a, err
}

// Wait implements kvwatch.Source.
func (w *watchSource) Wait(ctx context.Context, watch *kv.Watch) (confirm bool, err error) {
	tabOf(ctx).forgetAnswer()
	w.shared, w.since = nil, 0
	if w.streamed != nil {
		w.s.feeds.ride(ctx, w, watch)
		w.streamed.awaitOffered()
		w.streamed.awaitCredit()
	}
	event, err := w.skip(ctx, watch, w.waitsAfter(watch))
	switch {
	case errors.Is(err, engine.ErrUnsupported):
		err = kvwatch.Poll(ctx, watch, w.nextCommand)
	case event.Tick != 0 || errors.Is(err, engine.ErrCompacted):
		// The watch's position does not tell which ticks it includes. So the next wait begins at the present.
		var present service.EventPage
		if present, err = w.s.firstEvent(ctx, w.group, kv.Use{}, service.EventPosition{}); err == nil && present.Position.History == w.last.History {
			w.confirmed = present.Position
		}
		confirm = true
	}
	return confirm, asWatchError(err)
}

// after returns the position after the last command that the watch has wholly read.
func (w *watchSource) after(watch *kv.Watch) service.EventPosition {
	return service.AfterCommand(service.Token{History: w.last.History, Number: watch.Position().Number})
}

// waitsAfter returns the position after which an event is news to the watch.
func (w *watchSource) waitsAfter(watch *kv.Watch) service.EventPosition {
	if after := w.after(watch); w.confirmed.Compare(after) <= 0 {
		return after
	}
	return w.confirmed
}

// skip waits for an event of the watched keys, and lets the watch skip the commands before it, or all
// commands so far if none comes. It returns the position of the event, or zero.
func (w *watchSource) skip(ctx context.Context, watch *kv.Watch, after service.EventPosition) (event service.EventPosition, err error) {
	page, err := w.s.firstEvent(ctx, w.group, kv.Use{Key: watch.Prefix(), Prefix: true}, after)
	if err != nil {
		return event, err
	}
	at := page.Position
	if len(page.Events) > 0 {
		event = page.Events[0].Position
		at = event
	}
	w.last.Number = max(w.last.Number, at.Number) // so that the next Ask gets no older state, even if another replica answers it
	if at.Tick == 0 && (len(page.Events) > 0 || at.Count != service.AllOutputs) {
		at.Number = max(at.Number, 1) - 1 // the position is within a command
	}
	watch.Skip(at.Number)
	return event, nil
}

// skipTo lets the watch skip the commands up to a number. They have not changed its keys.
func (w *watchSource) skipTo(watch *kv.Watch, number uint64) {
	w.last.Number = max(w.last.Number, number)
	watch.Skip(number)
}

func (w *watchSource) nextCommand(ctx context.Context) error {
	now, err := w.s.svc.WaitAfter(ctx, w.group, w.last)
	if err == nil {
		w.last.Number = max(w.last.Number, now.Number)
	}
	return err
}

func asWatchError(err error) error {
	if errors.Is(err, engine.ErrOtherHistory) {
		return kv.ErrOtherHistory
	}
	return err
}

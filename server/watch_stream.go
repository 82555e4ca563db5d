package server

import (
	"cmp"
	"context"
	"errors"
	"io"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/protocol/kvwatch"
	"github.com/diarchy/diarchy/server/internal/budget"
)

// watchStream is one call of the method WatchKeys. One goroutine receives, one sends, and each watch has
// one. Answers that are ready together share a message, because a message costs more than an answer.
type watchStream struct {
	s       *Server
	call    *callInfo
	ready   chan watchAnswer // without a buffer
	offered chan struct{}    // capacity 1; there may be offers
	ended   <-chan struct{}
	running sync.WaitGroup

	mu      sync.Mutex
	watches map[uint64]*streamedWatch
	offers  []offer // in order
}

// An offer is an answer that a feed has read for a watch.
type offer struct {
	to              *streamedWatch
	answer, history []byte
}

type streamedWatch struct {
	stream   *watchStream
	id       uint64
	end      context.CancelFunc
	ended    <-chan struct{}
	credit   atomic.Int64
	credited chan struct{} // capacity 1
	// stream.mu guards these: the size of its offers, and a channel to close when there are none.
	offeredBytes int
	taken        chan struct{}
}

// A watchAnswer keeps its room in the budget until it is sent.
type watchAnswer struct {
	*pb.WatchAnswer
	room *budget.Lease
}

const (
	// watchMessageBytes is the size at which a message ends.
	watchMessageBytes = 16 << 10
	// watchReadMax is how long a read may take, before the client tries another node. A node that has
	// just been cut off would hold the read much longer.
	watchReadMax = 3 * time.Second
)

func (p *rpc) WatchKeys(ctx context.Context, bidi *connect.BidiStream[pb.WatchKeysRequest, pb.WatchKeysResponse]) error {
	if err := tabOf(ctx).park(); err != nil {
		return toConnect(err)
	}
	ctx, end := context.WithCancelCause(ctx)
	w := &watchStream{
		s: p.s, call: callInfoFrom(ctx), ready: make(chan watchAnswer), offered: make(chan struct{}, 1), ended: ctx.Done(),
		watches: map[uint64]*streamedWatch{},
	}
	defer context.AfterFunc(p.s.stopping, func() { end(errStopping) })()
	defer context.AfterFunc(ctx, func() { w.call.out.interrupt() })()
	w.running.Go(func() { end(w.send(ctx, bidi.Send)) })
	end(w.receive(ctx, bidi.Receive))
	w.running.Wait()
	if err := context.Cause(ctx); !errors.Is(err, io.EOF) {
		return toConnect(err)
	}
	return nil
}

func (w *watchStream) receive(ctx context.Context, next func() (*pb.WatchKeysRequest, error)) error {
	for {
		m, err := next()
		if err != nil {
			return cmp.Or(w.call.in.refusal, err)
		}
		tabOf(ctx).request.Release()
		w.mu.Lock()
		known := w.watches[m.Id]
		w.mu.Unlock()
		switch {
		case len(m.Data) > 0 && known != nil:
			return engine.ErrInvalid.Because("watch %d is running: give each watch another id", m.Id)
		case len(m.Data) > 0:
			w.refuse(ctx, m.Id, w.begin(ctx, m))
		case known == nil: // it has ended
		case m.End:
			known.end()
		default:
			known.credit.Add(int64(m.Credit))
			notify.Poke(known.credited)
		}
	}
}

// begin starts a watch. It counts like a request.
func (w *watchStream) begin(ctx context.Context, m *pb.WatchKeysRequest) error {
	if err := cmp.Or(checkGroupName(m.Group), w.call.rate.take()); err != nil {
		return err
	}
	at, err := kv.ParsePosition(cmp.Or(m.Position, "now"))
	var watch *kv.Watch
	if err == nil {
		watch, err = kv.CopyWatch(m.Data, at)
	}
	if err != nil {
		return engine.ErrInvalid.Because("%s", err)
	}
	source := &watchSource{s: w.s, group: m.Group, timeout: min(watchReadMax, w.s.cfg.RequestTimeout), since: w.call.since(m.Group, watch.Prefix())}
	if source.last, err = positionFromPB(m.History, kvwatch.StartsAfter(at)); err != nil {
		return err
	}
	t := w.s.newTab(tabOf(ctx).conn, tabOf(ctx).owner)
	if err := t.park(); err != nil {
		return err
	}
	ctx, end := context.WithCancel(t.in(ctx))
	id, state := m.Id, &streamedWatch{stream: w, id: m.Id, end: end, ended: ctx.Done(), credited: make(chan struct{}, 1)}
	source.streamed = state
	state.credit.Store(int64(m.Credit))
	w.mu.Lock()
	defer w.mu.Unlock()
	w.watches[id] = state
	w.running.Go(func() {
		defer t.close()
		defer end()
		err := apart(func() error { return w.check(ctx, source, watch) })
		if err == nil {
			err = source.run(ctx, watch, func(step kvwatch.Step) error { return w.pass(ctx, state, step) })
		}
		w.refuse(ctx, id, w.call.errorFor(source.group, watchError(err)))
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.watches, id)
	})
	return nil
}

func (w *watchStream) check(ctx context.Context, source *watchSource, watch *kv.Watch) error {
	ctx, cancel := context.WithTimeout(ctx, source.timeout)
	defer cancel()
	if err := w.s.checkData(ctx, w.call.sender, reader, source.group, watch.Query()); err != nil {
		return err
	}
	err := w.s.requireKV(ctx, source.group)
	if errors.Is(err, engine.ErrInvalid) { // it may answer the query, but its events need not be keys
		return engine.ErrUnsupported.Because("%s", engine.AsError(err).Message)
	}
	return err
}

// pass hands an answer to the sender, and waits until the client can take another.
func (w *watchStream) pass(ctx context.Context, state *streamedWatch, step kvwatch.Step) error {
	t := tabOf(ctx)
	state.credit.Add(-int64(len(step.Answer)))
	select {
	case w.ready <- watchAnswer{&pb.WatchAnswer{Id: state.id, Answer: step.Answer, History: step.History[:], Progress: step.Progress}, t.answer}:
		t.answer = nil
	case <-ctx.Done():
	}
	state.awaitCredit()
	return ctx.Err()
}

func (sw *streamedWatch) awaitCredit() {
	for sw.credit.Load() <= 0 {
		select {
		case <-sw.credited:
		case <-sw.ended:
			return
		}
	}
}

// offer queues an answer for the sender, unless the client is slow. The caller must then poke watchStream.offered.
func (sw *streamedWatch) offer(answer, history []byte) bool {
	w := sw.stream
	w.mu.Lock()
	defer w.mu.Unlock()
	if sw.credit.Load() <= 0 || sw.offeredBytes >= watchPageBytes {
		return false
	}
	sw.credit.Add(-int64(len(answer)))
	sw.offeredBytes += len(answer) + callBytes
	w.offers = append(w.offers, offer{sw, answer, history})
	return true
}

// awaitOffered waits until the sender has taken the watch's offers, so that no later answer passes them. A watch that
// has ended waits too, and so still counts in the budget.
func (sw *streamedWatch) awaitOffered() {
	sw.stream.mu.Lock()
	if sw.offeredBytes == 0 {
		sw.stream.mu.Unlock()
		return
	}
	taken := make(chan struct{})
	sw.taken = taken
	sw.stream.mu.Unlock()
	select {
	case <-taken:
	case <-sw.stream.ended:
	}
}

// refuse tells the client why a watch has ended, unless the error is nil, or nobody waits for it.
func (w *watchStream) refuse(ctx context.Context, id uint64, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	w.s.refusals.note(w.call.sender, w.call.from, "WatchKeys", err)
	select {
	case w.ready <- watchAnswer{WatchAnswer: &pb.WatchAnswer{Id: id, Error: errorPB(engine.AsError(err))}}:
	case <-ctx.Done():
	}
}

func (w *watchStream) send(ctx context.Context, send func(*pb.WatchKeysResponse) error) error {
	for {
		var m pb.WatchKeysResponse
		var rooms []*budget.Lease
		select {
		case a := <-w.ready:
			m.Answers, rooms = w.takeReady(a)
		case <-w.offered:
			m.Answers = w.takeOffers()
		case <-ctx.Done():
			return nil
		}
		if len(m.Answers) == 0 {
			continue
		}
		m.Incarnation = w.s.incarnation()
		err := send(&m)
		if release(rooms); err != nil {
			return err
		}
	}
}

// takeReady returns the answers for a message that begins with the given one.
func (w *watchStream) takeReady(a watchAnswer) (answers []*pb.WatchAnswer, rooms []*budget.Lease) {
	runtime.Gosched() // the other watches that the same change has woken run first
	for size := 0; ; {
		answers, rooms = append(answers, a.WatchAnswer), append(rooms, a.room)
		if size += len(a.Answer) + callBytes; size >= watchMessageBytes {
			return answers, rooms
		}
		select {
		case a = <-w.ready:
		default:
			return answers, rooms
		}
	}
}

// takeOffers returns the oldest offers, as many as make a message.
func (w *watchStream) takeOffers() (answers []*pb.WatchAnswer) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for size := 0; len(w.offers) > 0 && size < watchMessageBytes; {
		o := w.offers[0]
		w.offers[0], w.offers = offer{}, w.offers[1:]
		answers = append(answers, &pb.WatchAnswer{Id: o.to.id, Answer: o.answer, History: o.history})
		size += len(o.answer) + callBytes
		if o.to.offeredBytes -= len(o.answer) + callBytes; o.to.offeredBytes == 0 && o.to.taken != nil {
			close(o.to.taken)
			o.to.taken = nil
		}
	}
	if len(w.offers) > 0 {
		notify.Poke(w.offered)
	}
	return answers
}

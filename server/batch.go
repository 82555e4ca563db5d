package server

import (
	"context"
	"errors"
	"io"
	"runtime"
	"sync"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/server/internal/budget"
)

// pipe is the server's end of one Stream, over the connect library or frames (frames.go). Before it
// reads a message, it has the stream's tab admit it.
type pipe interface {
	Receive() (*pb.StreamRequest, error)
	Send(*pb.StreamResponse) error
	// cut makes a blocked Send fail. Send blocks if the client does not read.
	cut()
	// interrupt makes a blocked Receive fail. It returns false if the transport cannot do that
	// before the handler returns.
	interrupt() bool
}

// batches serves one Stream. One goroutine reads requests and starts their calls as the budget allows
// (batch_run.go), another writes answers, and the framework completes the calls.
//
// Invariants, under mu:
//   - for every accepted call, either the framework still executes it, or it waits for room, or its
//     answer is in "done" and waits to be sent. inFlight is the number of all these calls.
//     bytes is the total size of their requests and of the answers in "done";
//   - each call is answered at most once (call.answered);
//   - once "ended" is set, "done" stays empty.
type batches struct {
	s   *Server
	who sender
	out pipe
	ctx context.Context
	tab *tab

	mu       sync.Mutex
	done     *outcomes // answers that are not sent yet; nil if there are none
	pings    int
	inFlight int
	bytes    int
	again    []repeat          // reads that wait to be made again; a goroutine runs while there are any
	running  [callKinds]int    // calls that the framework executes
	runs     map[*run]struct{} // until all their calls are answered
	ended    bool
	wake     chan struct{} // capacity 1: done or pings has changed
	room     chan struct{} // capacity 1: inFlight or bytes decreased
	cutOff   sync.Once
	stall    *time.Timer // calls the method "cut" if the client does not read
}

// outcome is one answer before it is encoded.
type outcome struct {
	id        uint64
	err       error
	value     []byte
	token     service.Token
	refusal   string
	duplicate bool
	time      time.Time
	age       time.Duration
	size      int // size of the request; subtracted from batches.bytes after the answer
	// The answer is within the room of its part, or else has a lease of its own, or keeps that of its message.
	message *message
	part    *part
	surplus *budget.Lease
}

func (o *outcome) bytes() int {
	if o.err != nil {
		return len(engine.AsError(o.err).Message)
	}
	return len(o.value) + len(o.refusal)
}

// outcomes is a list of answers. All streams share the memory of these lists, so that idle streams
// keep none.
type outcomes struct{ list []outcome }

var freeOutcomes = sync.Pool{New: func() any { return new(outcomes) }}

func (o *outcomes) free() {
	clear(o.list)
	o.list = o.list[:0]
	freeOutcomes.Put(o)
}

// responseBytes is the maximum size of a response message, unless a single answer is longer.
const responseBytes = 1 << 20

// serveBatches runs one Stream until the client ends it, the connection breaks, or the
// server stops. If the client can still read, all accepted calls are answered first. The context
// must have a tab.
func (s *Server) serveBatches(ctx context.Context, who sender, out pipe) error {
	ctx, cancel := context.WithCancel(ctx)
	b := &batches{
		s: s, who: who, out: out, ctx: ctx, tab: tabOf(ctx), runs: map[*run]struct{}{},
		wake: make(chan struct{}, 1), room: make(chan struct{}, 1),
	}
	b.tab.ping = b.ping
	b.tab.client += b.tab.conn.id // programs that share a token take turns too
	b.stall = time.AfterFunc(s.cfg.StallTimeout, b.cut)
	b.stall.Stop()
	defer b.stall.Stop()
	sent := func() { b.stall.Reset(s.cfg.StallTimeout) }
	switch p := out.(type) {
	case *framesPipe:
		// While a long request arrives, only these pings show the client that the node is alive.
		p.attach(ctx, b.tab, sent)
	case connectPipe:
		p.out.sent, p.in.ctx = sent, ctx
	}
	s.metrics.streams.Inc()
	defer s.metrics.streams.Dec()
	failed := make(chan error, 1)
	received := make(chan struct{})
	go func() {
		defer close(received)
		failed <- b.receive()
	}()
	err := b.send(failed)
	cancel()
	b.end()
	if out.interrupt() {
		<-received
	}
	return err
}

// end drops the answers that were not sent, and those that are still to come.
func (b *batches) end() {
	b.mu.Lock()
	b.ended = true
	b.mu.Unlock()
	if done, _, _ := b.swap(); done != nil {
		b.forget(done.list)
		done.free()
	}
}

// forget gives back the room of answers that were sent or dropped.
func (b *batches) forget(answers []outcome) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range answers {
		answers[i].forget()
	}
}

// forget is called under batches.mu.
func (o *outcome) forget() {
	if p := o.part; p != nil {
		p.unsent--
		p.releaseIfOver()
	}
	if o.message != nil {
		o.message.end()
	}
	o.surplus.Release()
	*o = outcome{}
}

// cut ends a stream whose client does not read its answers.
func (b *batches) cut() { b.cutOff.Do(b.out.cut) }

// receive reads requests until the client sends no more. Calls in flight are still
// answered after that.
func (b *batches) receive() error {
	defer func() { b.tab.request.Release() }()
	for {
		if !b.await(b.ctx, b.hasRoom) {
			return b.ctx.Err()
		}
		in, err := b.out.Receive()
		if err != nil {
			return err
		}
		b.take(in)
	}
}

// hasRoom applies back-pressure. While too much is in flight the server does not
// read, and the transport's flow control stops the client.
func (b *batches) hasRoom() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.inFlight < b.s.cfg.StreamCallsMax && b.bytes < b.s.cfg.StreamBytesMax && len(b.again) == 0
}

// await lets the goroutine that receives wait for a condition that answers bring about. It returns
// false if ctx ends first.
func (b *batches) await(ctx context.Context, holds func() bool) bool {
	for !holds() {
		select {
		case <-b.room:
		case <-time.After(pingEvery):
			b.ping()
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// send writes the answers as the calls complete.
func (b *batches) send(failed <-chan error) error {
	stop, changed := b.s.stopping.Done(), b.who.ended()
	var end error // why the stream must end, or nil; the calls in flight are answered first
	for {
		select {
		case <-b.wake:
		case err := <-failed:
			if _, refused := errors.AsType[*engine.Error](err); !refused && !errors.Is(err, io.EOF) {
				return err // the connection is broken: nobody reads answers
			}
			end, failed = err, nil
		case <-stop:
			end, stop = errStopping, nil
		case <-changed:
			end, changed = errAccessChanged, nil
		case <-b.ctx.Done():
			return b.ctx.Err()
		}
		// The framework completes many calls in a row, in one goroutine. Letting that goroutine
		// run first combines the answers into one message.
		if b.expectsMore() {
			runtime.Gosched()
		}
		done, pings, left := b.swap()
		if err := b.sendAll(done, pings > 0); err != nil {
			return err
		}
		if end != nil && left == 0 {
			if errors.Is(end, io.EOF) {
				return nil
			}
			return end
		}
	}
}

// expectsMore reports whether the framework still executes calls of this stream.
func (b *batches) expectsMore() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.done != nil && len(b.done.list) < b.inFlight
}

// sendAll sends the answers. If there are none but the client has sent a ping, it sends an empty
// message.
func (b *batches) sendAll(done *outcomes, ping bool) error {
	var rest []outcome
	if done != nil {
		defer done.free()
		rest = done.list
		b.noteRefusals(rest)
	}
	for len(rest) > 0 || ping {
		m, later := encode(rest)
		m.Incarnation, ping = b.s.incarnation(), false
		b.stall.Reset(b.s.cfg.StallTimeout)
		err := b.out.Send(m)
		b.stall.Stop()
		if err != nil {
			b.forget(rest)
			return err
		}
		b.forget(rest[:len(rest)-len(later)])
		rest = later
	}
	return nil
}

// swap takes the answers to send, nil if there are none. It also returns the number of pings to
// answer, and the number of calls that are still in flight.
func (b *batches) swap() (done *outcomes, pings, left int) {
	b.mu.Lock()
	done, pings = b.done, b.pings
	b.done, b.pings = nil, 0
	if done != nil {
		b.inFlight -= len(done.list)
		for i := range done.list {
			b.bytes -= done.list[i].size + done.list[i].bytes()
		}
	}
	left = b.inFlight
	b.mu.Unlock()
	notify.Poke(b.room)
	return done, pings, left
}

// encode makes one message with up to responseBytes of answers. It returns the remaining
// answers.
func encode(done []outcome) (*pb.StreamResponse, []outcome) {
	size, n := 0, 0
	for n < len(done) && (n == 0 || size+done[n].bytes() <= responseBytes) {
		size += done[n].bytes() + 64
		n++
	}
	m := &pb.StreamResponse{}
	slab := make([]pb.Outcome, n)
	ptrs := make([]*pb.Outcome, n)
	var run *pb.OutcomeRun
	var history engine.UUID
	for i := range n {
		o := &done[i]
		if run == nil || o.err == nil && o.token.History != history {
			history = o.token.History
			run = &pb.OutcomeRun{History: append([]byte(nil), history[:]...), Outcomes: ptrs[i:i]}
			m.Runs = append(m.Runs, run)
		}
		p := &slab[i]
		ptrs[i] = p
		run.Outcomes = run.Outcomes[:len(run.Outcomes)+1]
		p.Id = o.id
		if o.err != nil {
			p.Failure = errorPB(engine.AsError(o.err))
			continue
		}
		p.Value, p.Number, p.Error, p.Duplicate = o.value, o.token.Number, service.ValidText(o.refusal), o.duplicate
		p.Time, p.Age = unixNano(o.time), int64(o.age)
	}
	return m, done[n:]
}

// ping sends the client a message, even if there are no answers.
func (b *batches) ping() {
	b.mu.Lock()
	b.pings++
	b.mu.Unlock()
	notify.Poke(b.wake)
}

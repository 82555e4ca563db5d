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
)

// pipe is the server's end of one Stream, over the connect library, grpc-go (direct.go) or
// frames (frames.go).
type pipe interface {
	Receive() (*pb.StreamRequest, error)
	Send(*pb.StreamResponse) error
	// cut makes a blocked Send fail. Send blocks if the client does not read.
	cut()
	// interrupt makes a blocked Receive fail. It returns false if the transport cannot do that
	// before the handler returns.
	interrupt() bool
}

// batches serves one Stream. One goroutine reads requests, another writes answers, and the
// framework completes the calls.
//
// Invariants, under mu:
//   - for every accepted call, either the framework still executes it, or its answer is in "done"
//     and waits to be sent. inFlight is the number of all these calls. bytes is the total size of
//     their requests and of the answers in "done";
//   - each call is answered at most once (run.answered).
type batches struct {
	s   *Server
	who sender
	out pipe
	ctx context.Context

	mu       sync.Mutex
	done     *outcomes // answers that are not sent yet; nil if there are none
	pings    int
	inFlight int
	bytes    int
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

const (
	// responseBytes is the maximum size of a response message, unless a single answer is
	// longer.
	responseBytes = 1 << 20
	// expiryGrace is how long after a call's deadline the framework may still report
	// its outcome. After that the answer is "outcome unknown".
	expiryGrace = 500 * time.Millisecond
)

// serveBatches runs one Stream until the client ends it, the connection breaks, or the
// server stops. If the client can still read, all accepted calls are answered first.
func (s *Server) serveBatches(ctx context.Context, who sender, out pipe) error {
	ctx, cancel := context.WithCancel(ctx)
	b := &batches{
		s: s, who: who, out: out, ctx: ctx,
		wake: make(chan struct{}, 1), room: make(chan struct{}, 1),
	}
	b.stall = time.AfterFunc(s.cfg.StallTimeout, b.cut)
	b.stall.Stop()
	defer b.stall.Stop()
	sent := func() { b.stall.Reset(s.cfg.StallTimeout) }
	switch p := out.(type) {
	case *framesPipe:
		// While a long request arrives, only these pings show the client that the node is alive.
		p.onProgress(b.ping, sent)
	case connectPipe:
		p.out.sent = sent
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
	if out.interrupt() {
		<-received
	}
	return err
}

// cut ends a stream whose client does not read its answers.
func (b *batches) cut() { b.cutOff.Do(b.out.cut) }

// receive reads requests until the client sends no more. Calls in flight are still
// answered after that.
func (b *batches) receive() error {
	for {
		in, err := b.out.Receive()
		if err != nil {
			return err
		}
		if err := b.waitForRoom(); err != nil {
			return err
		}
		b.take(in)
	}
}

// waitForRoom applies back-pressure. While too much is in flight the server does not
// read, and the transport's flow control stops the client.
func (b *batches) waitForRoom() error {
	for {
		b.mu.Lock()
		ok := b.inFlight < b.s.cfg.StreamCallsMax && b.bytes < b.s.cfg.StreamBytesMax
		b.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-b.room:
		case <-b.ctx.Done():
			return b.ctx.Err()
		}
	}
}

// send writes the answers as the calls complete.
func (b *batches) send(failed <-chan error) error {
	stop, changed := b.s.stop, b.who.ended()
	var end error // why the stream must end, or nil; the calls in flight are answered first
	for {
		select {
		case <-b.wake:
		case err := <-failed:
			if !errors.Is(err, io.EOF) {
				return err // the connection is broken: nobody reads answers
			}
			end, failed = io.EOF, nil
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
		var m *pb.StreamResponse
		m, rest = encode(rest)
		ping = false
		b.stall.Reset(b.s.cfg.StallTimeout)
		err := b.out.Send(m)
		b.stall.Stop()
		if err != nil {
			return err
		}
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
			b.bytes -= done.list[i].size + len(done.list[i].value)
		}
	}
	left = b.inFlight
	b.mu.Unlock()
	notify(b.room)
	return done, pings, left
}

// encode makes one message with up to responseBytes of answers. It returns the remaining
// answers.
func encode(done []outcome) (*pb.StreamResponse, []outcome) {
	size, n := 0, 0
	for n < len(done) && (n == 0 || size+len(done[n].value) <= responseBytes) {
		size += len(done[n].value) + 64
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

// take starts the calls of one message. An empty message is a ping.
func (b *batches) take(in *pb.StreamRequest) {
	if len(in.Runs) == 0 {
		b.ping()
		return
	}
	timeout := b.s.timeoutFor(time.Duration(in.TimeoutMs) * time.Millisecond)
	for _, r := range in.Runs {
		b.takeRun(r, timeout)
	}
}

// ping sends the client a message, even if there are no answers.
func (b *batches) ping() {
	b.mu.Lock()
	b.pings++
	b.mu.Unlock()
	notify(b.wake)
}

// run holds the calls of one message for one group. These calls share a deadline.
type run struct {
	b            *batches
	group        string
	ids          []uint64
	sizes        []int
	answered     []bool // under b.mu
	left         int    // under b.mu
	ctx          context.Context
	cancel       context.CancelFunc
	cancelExpiry func() bool
}

func (b *batches) takeRun(m *pb.Run, timeout time.Duration) {
	n := len(m.Proposals) + len(m.Reads)
	if n == 0 {
		return
	}
	r := &run{b: b, group: m.Group, ids: make([]uint64, n), sizes: make([]int, n), answered: make([]bool, n), left: n}
	size := 0
	for i, p := range m.Proposals {
		r.ids[i], r.sizes[i] = p.Id, len(p.Data)
		size += len(p.Data)
	}
	for i, q := range m.Reads {
		j := len(m.Proposals) + i
		r.ids[j], r.sizes[j] = q.Id, len(q.Data)
		size += len(q.Data)
	}
	b.mu.Lock()
	b.inFlight += n
	b.bytes += size
	b.mu.Unlock()
	r.ctx, r.cancel = context.WithTimeout(b.ctx, leaveTimeToAnswer(timeout))
	r.cancelExpiry = context.AfterFunc(r.ctx, func() { time.AfterFunc(expiryGrace, r.expire) })
	if len(m.Proposals) > 0 {
		r.propose(m)
	}
	if len(m.Reads) > 0 {
		r.read(m)
	}
}

// check checks the sender's rights to the run's group. If the result "limited" is true, each
// command or query must also pass checkKeys.
func (r *run) check(p permission) (limited bool, err error) {
	if limited, err = r.b.who.check(need{p, keyData}, r.group); err != nil {
		return false, err
	}
	select {
	case <-r.b.who.ended():
		return false, errAccessChanged
	case <-r.b.s.stop:
		return false, errStopping
	default:
		return limited, nil
	}
}

func (r *run) propose(m *pb.Run) {
	b := r.b
	b.s.metrics.calls.WithLabelValues("propose").Add(float64(len(m.Proposals)))
	limited, refusal := r.check(writer)
	commands := make([]service.Command, 0, len(m.Proposals))
	index := make([]int, 0, len(m.Proposals))
	for i, p := range m.Proposals {
		err := refusal
		var session service.Session
		if err == nil {
			session, err = sessionFromPB(b.who, m.Session, p.Seq, m.AckedBelow)
		}
		if err == nil {
			err = b.s.checkSize(p.Data)
		}
		if err == nil && limited {
			err = b.s.checkKeys(r.ctx, b.who, r.group, p.Data)
		}
		if err == nil {
			err = b.who.rate.take()
		}
		if err != nil {
			r.finish(i, outcome{err: err})
			continue
		}
		commands = append(commands, service.Command{Data: p.Data, Session: session, NoForward: m.NoForward})
		index = append(index, i)
	}
	if len(commands) == 0 {
		return
	}
	b.s.svc.ProposeAsync(r.ctx, r.group, commands, func(i int, rec service.Receipt, err error) {
		r.finish(index[i], outcome{err: err, value: rec.Value, token: rec.Token, refusal: rec.Err, duplicate: rec.Duplicate})
	})
}

// finish answers the i-th call of the run, unless it has been answered already.
func (r *run) finish(i int, o outcome) {
	b := r.b
	b.mu.Lock()
	first := b.done == nil
	last := r.finishLocked(i, o)
	over := b.bytes > 2*b.s.cfg.StreamBytesMax
	b.mu.Unlock()
	if first {
		notify(b.wake)
	}
	if over {
		b.cut() // the client does not read its answers, so they pile up
	}
	if last {
		r.cancelExpiry()
		r.cancel()
	}
}

func (r *run) finishLocked(i int, o outcome) (last bool) {
	if r.answered[i] {
		return false
	}
	r.answered[i] = true
	r.left--
	o.id, o.size = r.ids[i], r.sizes[i]
	r.b.bytes += len(o.value)
	if r.b.done == nil {
		r.b.done = freeOutcomes.Get().(*outcomes)
	}
	r.b.done.list = append(r.b.done.list, o)
	return r.left == 0
}

// expire is called expiryGrace after the run's deadline. It answers the calls that the
// framework has not completed.
func (r *run) expire() {
	b := r.b
	b.mu.Lock()
	for i := range r.ids {
		r.finishLocked(i, outcome{err: engine.ErrMaybe.Because("no result within the timeout: the command may have been executed, or may still be")})
	}
	b.mu.Unlock()
	notify(b.wake)
	r.cancel()
}

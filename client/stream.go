package client

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/frames"
)

// stream is the data path to one node. Callers queue requests under a short lock. One
// goroutine sends all queued requests as one message, another receives answers.
//
// Invariants, under mu:
//   - a call occupies a slot from submit until it is answered, cancelled or failed,
//     and its id contains the slot's generation;
//   - inFlight is the number of occupied slots, and bytes is the sum of their sizes;
//   - once failure is set, all slots are free and stay free.
type stream struct {
	n      *node
	t      transport
	cancel context.CancelFunc
	wg     sync.WaitGroup
	heard  atomic.Uint64 // counts the successful reads from the connection

	woken []*call // a buffer that the method deliver reuses; empty between its calls
	// collecting: callers were woken together, and the method deliver will send their next requests.
	collecting atomic.Bool

	sending sync.Mutex // held while a message is sent
	// direct: a caller's goroutine may send requests itself. This is false with gRPC, whose flow
	// control could block the caller.
	direct bool

	mu         sync.Mutex
	pending    []request
	spare      []request
	arena      []byte // holds the data of the queued requests
	spareArena []byte // the previous arena, reusable once its message is sent
	slots      []slot
	free       []uint32
	inFlight   int
	bytes      int
	ping       bool
	unanswered bool // a caller left after its request was sent, and nothing was received since
	failure    *Error
	wake       chan struct{} // capacity 1: there are pending requests or a ping is due
	room       chan struct{} // capacity 1: inFlight or bytes decreased
	dead       chan struct{} // closed when failure is set
}

type slot struct {
	c         *call
	gen       uint32
	size      int32
	sent      bool
	retrySafe bool // copied from the request
}

// request is one call in the send queue.
type request struct {
	id        uint64
	group     string
	data      []byte
	session   SessionID
	seq       uint64
	acked     uint64
	read      bool
	retrySafe bool // a retry cannot execute the request twice
	noForward bool
	level     Consistency
	after     Token
	deadline  time.Time // zero for none
}

// call carries the answer to the waiting caller.
type call struct {
	done chan struct{} // capacity 1
	ans  answer
	err  *Error
}

type answer struct {
	value     []byte
	token     Token
	refusal   string
	duplicate bool
	time, age int64
}

var calls = sync.Pool{New: func() any { return &call{done: make(chan struct{}, 1)} }}

// openStream connects and starts the stream's goroutines. If it returns an error, no request was
// sent.
func openStream(ctx context.Context, n *node) (*stream, *Error) {
	conn, e := dialDirect(ctx, &n.c.cfg, n.addr)
	if e != nil {
		return nil, e
	}
	life, cancel := context.WithCancel(n.c.ctx)
	s := &stream{
		n: n, cancel: cancel,
		wake: make(chan struct{}, 1), room: make(chan struct{}, 1), dead: make(chan struct{}),
	}
	heard := &heardConn{conn, &s.heard}
	if conn.frames {
		s.t, s.direct = framesTransport{frames.New(heard, messageBytesMax), conn}, true
	} else {
		var err error
		if s.t, err = openGRPC(ctx, life, heard); err != nil {
			cancel()
			return nil, unavailable(err)
		}
	}
	s.wg.Go(s.sendLoop)
	s.wg.Go(s.receiveLoop)
	s.wg.Go(s.watch)
	return s, nil
}

func (s *stream) alive() bool {
	select {
	case <-s.dead:
		return false
	default:
		return true
	}
}

// do sends one call and waits for its answer. The caller may reuse r.data afterwards.
func (s *stream) do(ctx context.Context, r request) (answer, *Error) {
	if len(r.data) > pb.CommandBytesMax { // the node would end the stream, and all other calls with it
		return answer{}, &Error{Code: pb.CodeTooLarge, Message: fmt.Sprintf(
			"%d bytes; no group accepts more than %d (limits.command_bytes)", len(r.data), pb.CommandBytesMax)}
	}
	if !utf8.ValidString(r.group) { // protobuf cannot encode such a name, and the error would end the stream
		return answer{}, &Error{Code: pb.CodeNoSuchGroup, Message: fmt.Sprintf("no such group: %q", r.group)}
	}
	if err := ctx.Err(); err != nil { // the method submit may send the request at once
		return answer{}, abandonedUnsent(err)
	}
	c := calls.Get().(*call)
	id, e := s.submit(ctx, c, r)
	if e != nil {
		calls.Put(c)
		return answer{}, e
	}
	select {
	case <-c.done:
	case <-ctx.Done():
		sent, removed := s.removeCall(id)
		if !removed {
			<-c.done // the call was answered at the same moment
			break
		}
		// The call is no longer in its slot, so nothing else refers to c.
		calls.Put(c)
		if sent {
			return answer{}, lost(ctx.Err())
		}
		return answer{}, abandonedUnsent(ctx.Err())
	}
	ans, e := c.ans, c.err
	c.ans, c.err = answer{}, nil
	calls.Put(c)
	return ans, e
}

func abandonedUnsent(cause error) *Error {
	return &Error{Code: pb.CodeDeadline, Message: "the caller stopped waiting before the request was sent: " + cause.Error(), cause: cause}
}

// submit queues a call. It waits while too much is in flight.
func (s *stream) submit(ctx context.Context, c *call, r request) (uint64, *Error) {
	for {
		s.mu.Lock()
		if s.failure != nil {
			s.mu.Unlock()
			return 0, unsent(s.failure)
		}
		if s.inFlight < s.n.c.cfg.InFlightMax && (s.bytes == 0 || s.bytes+len(r.data) <= s.n.c.cfg.InFlightBytes) {
			break
		}
		s.mu.Unlock()
		select {
		case <-s.room:
		case <-s.dead:
		case <-ctx.Done():
			return 0, &Error{Code: pb.CodeDeadline, Message: "too many requests are in flight, and the caller stopped waiting: " + ctx.Err().Error(), cause: ctx.Err()}
		}
	}
	more := s.inFlight+1 < s.n.c.cfg.InFlightMax
	r.id = s.addLocked(c, len(r.data), r.retrySafe)
	at := len(s.arena)
	s.arena = append(s.arena, r.data...)
	r.data = s.arena[at:len(s.arena):len(s.arena)]
	s.pending = append(s.pending, r)
	first := len(s.pending) == 1
	alone := s.direct && s.inFlight == 1 && !s.unanswered && len(r.data) <= directBytes
	s.mu.Unlock()
	if first && !s.collecting.Load() && !(alone && s.sendNow()) {
		notify(s.wake)
	}
	if more {
		notify(s.room) // there is room for another waiting caller
	}
	return r.id, nil
}

func (s *stream) addLocked(c *call, size int, retrySafe bool) uint64 {
	if len(s.free) == 0 {
		s.slots = append(s.slots, slot{})
		s.free = append(s.free, uint32(len(s.slots)-1))
	}
	i := s.free[len(s.free)-1]
	s.free = s.free[:len(s.free)-1]
	sl := &s.slots[i]
	sl.gen++
	sl.c, sl.size, sl.sent, sl.retrySafe = c, int32(size), false, retrySafe
	s.inFlight++
	s.bytes += size
	return uint64(sl.gen)<<32 | uint64(i)
}

// slotLocked returns the slot of a call, or nil if the call no longer waits for an answer.
func (s *stream) slotLocked(id uint64) *slot {
	i := int(uint32(id))
	if i >= len(s.slots) || s.slots[i].c == nil || s.slots[i].gen != uint32(id>>32) {
		return nil
	}
	return &s.slots[i]
}

func (s *stream) releaseLocked(id uint64, sl *slot) *call {
	c := sl.c
	sl.c = nil
	s.inFlight--
	s.bytes -= int(sl.size)
	s.free = append(s.free, uint32(id))
	return c
}

// removeCall removes a call whose caller stopped waiting. removed is false if the call was
// already answered.
func (s *stream) removeCall(id uint64) (sent, removed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sl := s.slotLocked(id)
	if sl == nil {
		return false, false
	}
	sent = sl.sent
	s.unanswered = s.unanswered || sent
	s.releaseLocked(id, sl)
	notify(s.room)
	return sent, true
}

func (s *stream) receiveLoop() {
	for {
		m := new(pb.StreamResponse)
		if err := s.t.RecvMsg(m); err != nil {
			s.end(fromStatus(err))
			return
		}
		s.n.markAnswering()
		s.deliver(m)
	}
}

// deliver hands the answers of a message to their callers. It wakes them only after it has released
// the lock, because each of them soon needs the lock for its next request.
func (s *stream) deliver(m *pb.StreamResponse) {
	woken := s.woken[:0]
	s.mu.Lock()
	s.unanswered = false
	for _, run := range m.Runs {
		var history [16]byte
		copy(history[:], run.History)
		for _, o := range run.Outcomes {
			sl := s.slotLocked(o.Id)
			if sl == nil {
				continue
			}
			c := s.releaseLocked(o.Id, sl)
			if o.Failure != nil {
				c.err = errorFrom(o.Failure)
			} else {
				c.ans = answer{
					value: o.Value, token: Token{History: history, Number: o.Number},
					refusal: o.Error, duplicate: o.Duplicate, time: o.Time, age: o.Age,
				}
			}
			woken = append(woken, c)
		}
	}
	s.mu.Unlock()
	s.collecting.Store(len(woken) > 1)
	for i, c := range woken {
		woken[i] = nil
		c.done <- struct{}{}
	}
	if len(woken) > 1 {
		// Each of these callers soon sends its next request. If they run first, one message can carry
		// all these requests.
		runtime.Gosched()
		s.collecting.Store(false)
		if pending, short := s.isPending(); pending && !(s.direct && short && s.sendNow()) {
			notify(s.wake)
		}
	}
	if s.woken = woken[:0]; cap(woken) > wokenKept {
		s.woken = nil
	}
	notify(s.room)
}

// isPending reports whether requests are queued. The result "short" tells whether all unanswered
// requests together fit into the connection's buffers. If they do not, the goroutine that reads the
// answers must not send requests: it could block, because a node may read nothing until the client
// has read its answers.
func (s *stream) isPending() (pending, short bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.pending) > 0, s.bytes+s.inFlight*besideData <= unreadBytes
}

const (
	// unreadBytes is how much fits into the buffers of a connection if the node reads nothing.
	unreadBytes = 64 << 10
	// besideData is about the size of a request without its data.
	besideData = 64
)

// wokenKept limits the memory that an idle stream keeps for its next answers.
const wokenKept = 4096

func (s *stream) failLocked(i int, why *Error) {
	sent := s.slots[i].sent
	s.unanswered = s.unanswered || sent
	c := s.releaseLocked(uint64(i), &s.slots[i])
	if c.err = unsent(why); sent {
		c.err = broken(why)
	}
	c.done <- struct{}{}
}

// end fails every call and closes the connection. The first reason is kept.
func (s *stream) end(why *Error) {
	s.mu.Lock()
	if s.failure != nil {
		s.mu.Unlock()
		return
	}
	s.failure = why
	for i := range s.slots {
		if s.slots[i].c != nil {
			s.failLocked(i, why)
		}
	}
	s.pending, s.spare, s.arena, s.spareArena = nil, nil, nil, nil
	close(s.dead)
	s.mu.Unlock()
	s.cancel()
	s.t.Close()
}

func (s *stream) wait() { s.wg.Wait() }

func notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

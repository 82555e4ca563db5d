package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/pipeline"
	"github.com/diarchy/diarchy/internal/protocol/frames"
)

// stream is the data path to one node: one connection that all commands and queries share. Once it
// has ended, the node opens another.
type stream struct {
	n      *node
	t      transport
	calls  *pipeline.Mux[request, answer]
	cancel context.CancelFunc
	wg     sync.WaitGroup
	heard  atomic.Uint64 // counts the successful reads from the connection
	ping   atomic.Bool   // a message is due, even an empty one
	ending atomic.Bool
	dead   chan struct{} // closed when the stream ends
	// incarnation is the one that the node has named or accepted at the start. After a failover, another stream is opened.
	incarnation string
	epoch       epoch // in which it was opened
	openedAt    time.Time
	retired     atomic.Bool // see Client.redialSole

	// These belong to the method send.
	batch  []request
	arena  []byte // the data of batch
	failed bool
	// abandoned has the ids of sent requests for which nobody waits any more.
	abandoned []uint64
}

// request is one command or query.
type request struct {
	id        uint64
	group     string
	data      []byte
	key       string // the idempotency key; empty for none
	trace     string // the traceparent; empty for none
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

type answer struct {
	value     []byte
	token     Token
	refusal   string
	duplicate bool
	time, age int64
}

const (
	// bufferBytes is how much fits into the buffers of a connection if the node reads nothing.
	bufferBytes = 32 << 10
	// Messages are split at messageBytes. Every node accepts this much: a node's limit for
	// a message is its limit for a command plus 1 MiB.
	messageBytes = 1 << 20
	// callBytes is an upper bound for a call's overhead, without its data, key, traceparent and group name.
	callBytes = 128
)

// openStream connects and starts the stream's goroutines. If it returns an error, no request was
// sent.
func openStream(ctx context.Context, n *node) (*stream, *Error) {
	header, opened := http.Header{}, n.c.activity.note()
	asked := n.introduce(header)
	life, cancel := context.WithCancel(n.c.ctx)
	s := &stream{n: n, cancel: cancel, dead: make(chan struct{}), epoch: opened, openedAt: time.Now()}
	path, e := s.dial(ctx, life, header)
	if e != nil {
		cancel()
		return nil, e
	}
	if e := n.noteCluster(path.cluster); e != nil {
		cancel()
		path.transport.Close()
		return nil, e
	}
	n.c.noteIncarnation(asked, path.incarnation)
	s.incarnation = cmp.Or(path.incarnation, asked)
	s.start(path.transport, path.buffered)
	s.wg.Go(s.watch)
	if path.cluster == pb.NoCluster {
		s.wg.Go(func() { s.awaitCluster(life) })
	}
	return s, nil
}

// dial opens the cheapest transport that works. ctx limits the attempt, and "life" the transport.
func (s *stream) dial(ctx, life context.Context, header http.Header) (dataPath, *Error) {
	conn, e := dialDirect(ctx, &s.n.c.cfg, s.n.addr, header)
	if e != nil {
		if mayBeProxy(e) {
			return s.dialProxy(ctx, life, header, e)
		}
		return dataPath{}, e
	}
	path, heard := dataPath{cluster: conn.cluster, incarnation: conn.incarnation}, &heardConn{conn, &s.heard}
	if conn.frames {
		path.transport, path.buffered = framesTransport{frames.New(heard, messageBytesMax), conn}, bufferBytes
		return path, nil
	}
	var err error
	if path.transport, err = openGRPC(life, heard); err != nil {
		return dataPath{}, unavailable(err)
	}
	return path, nil
}

// start begins to send and receive. The transport takes "buffered" bytes without blocking.
func (s *stream) start(t transport, buffered int) {
	s.t = t
	s.n.streams.Add(1)
	s.calls = pipeline.New[request, answer](pipeline.Config[request]{
		RequestsMax: s.n.c.cfg.InFlightMax, BytesMax: s.n.c.cfg.InFlightBytes, BufferBytes: buffered,
		Size: func(r *request) int { return len(r.data) },
		Send: s.send, Expired: abandoned,
		Cancel: func(id uint64) { s.abandoned = append(s.abandoned, id) },
	})
	s.wg.Go(func() { s.calls.Run(s.dead) })
	s.wg.Go(s.receive)
}

// isOutdated reports whether the stream was retired, or the process suspended after it was opened. It then takes no new calls.
func (s *stream) isOutdated() bool { return s.retired.Load() || s.epoch < s.n.c.activity.note() }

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
	r.trace = s.n.c.cfg.traceparent(ctx)
	ans, err := s.calls.Do(ctx, r)
	if errors.Is(err, pipeline.ErrFull) {
		return answer{}, &Error{Code: pb.CodeDeadline, Message: "too many requests are in flight, and the caller stopped waiting: " + ctx.Err().Error(), cause: ctx.Err()}
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return ans, new(*e) // the calls of a broken stream share one error, and their callers may change it
	}
	return ans, nil
}

// send sends the queued requests that fit into one message. An empty message is a ping.
func (s *stream) send() {
	if s.failed {
		return // the queued requests stay unsent until the stream ends
	}
	ping, size := s.ping.Swap(false), 0
	s.calls.Take(func(id uint64, queued *request) bool {
		r := *queued
		if size += len(r.data) + len(r.key) + len(r.trace) + len(r.group) + callBytes; size > messageBytes && len(s.batch) > 0 {
			return false
		}
		at := len(s.arena)
		s.arena = append(s.arena, r.data...) // the caller may stop waiting, and reuse its data
		r.id, r.data = id, s.arena[at:]
		s.batch = append(s.batch, r)
		return true
	})
	if len(s.batch) == 0 && len(s.abandoned) == 0 && !ping {
		return
	}
	m := encode(s.batch)
	m.Abandoned, s.abandoned = s.abandoned, nil
	err := s.t.Send(m)
	clear(s.batch)
	if s.batch, s.arena = s.batch[:0], s.arena[:0]; cap(s.arena) > 2*messageBytes {
		s.arena = nil
	}
	s.failed = err != nil
	if s.failed && !errors.Is(err, io.EOF) { // after io.EOF, Receive returns the real reason
		s.end(lost(err))
	}
}

func (s *stream) receive() {
	for {
		m, err := s.t.Receive()
		if err != nil {
			s.end(fromConnect(err))
			return
		}
		if !s.n.c.noteIncarnation(s.incarnation, m.Incarnation) {
			s.end(lost(errFailover))
			return
		}
		s.n.markAnswering()
		s.deliver(m)
	}
}

// deliver hands the answers of a message to their callers.
func (s *stream) deliver(m *pb.StreamResponse) {
	for _, run := range m.Runs {
		var history [16]byte
		copy(history[:], run.History)
		for _, o := range run.Outcomes {
			if o.Failure != nil {
				s.calls.Receive(o.Id, answer{}, errorFrom(o.Failure))
				continue
			}
			s.calls.Receive(o.Id, answer{
				value: o.Value, token: Token{History: history, Number: o.Number},
				refusal: o.Error, duplicate: o.Duplicate, time: o.Time, age: o.Age,
			}, nil)
		}
	}
	s.calls.Deliver()
}

// end fails every call and closes the connection. The first reason is kept.
func (s *stream) end(why *Error) {
	if s.ending.Swap(true) {
		return
	}
	close(s.dead)
	s.n.streams.Add(-1)
	s.calls.Close(ended(why))
	s.cancel()
	s.t.Close()
}

func (s *stream) wait() { s.wg.Wait() }

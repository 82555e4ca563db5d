package wire

import (
	"bufio"
	"context"
	"encoding/binary"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/pipeline"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// queryServer is the plugin's side of the connection on which the host sends queries.
type queryServer struct {
	s    *Server
	life context.Context
	conn net.Conn

	sender *pipeline.Sender
	spare  []byte // the memory of answers that were written; belongs to the method send

	runs   chan *queryRun // passes queries to idle goroutines
	places places         // a query has a place until its answer is in the field "answers"

	mu      sync.Mutex
	running map[uint64]*query
	idle    int
	answers []byte     // encoded, and not yet written; takes no further answer at writeBytes
	room    *sync.Cond // signals that "answers" was emptied, or that the connection has ended
}

// idleMax limits how many idle goroutines are kept for later queries. They answer sooner than new
// goroutines, whose stacks must grow first.
const idleMax = 16

// query is one query that the machine answers. It is also the context.Context that the machine
// gets. Most machines do not use their context, so the field ctx is set only when a method needs it.
type query struct {
	id uint64
	q  fsm.Query

	life      context.Context
	mu        sync.Mutex
	ctx       context.Context // nil until it is needed
	stop      context.CancelFunc
	cancelled bool
}

func (n *query) context() context.Context {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ctx == nil {
		n.ctx, n.stop = context.WithCancel(n.life)
		if n.cancelled {
			n.stop()
		}
	}
	return n.ctx
}

func (n *query) cancel() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cancelled = true
	if n.stop != nil {
		n.stop()
	}
}

func (n *query) Deadline() (time.Time, bool) { return n.context().Deadline() }
func (n *query) Done() <-chan struct{}       { return n.context().Done() }
func (n *query) Value(key any) any           { return n.context().Value(key) }

// Err makes no context, because machines ask it before each query.
func (n *query) Err() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cancelled {
		return context.Canceled
	}
	return n.life.Err()
}

// acceptQueries waits for the host's second connection to the socket, and answers the queries that
// arrive on it. Some hosts make only the first connection. Then acceptQueries returns when serveLane
// closes the socket.
func (s *Server) acceptQueries(l net.Listener) {
	conn, err := l.Accept()
	_ = l.Close()
	if err != nil {
		return
	}
	defer conn.Close()
	life, end := context.WithCancel(context.Background())
	defer end()
	q := &queryServer{s: s, life: life, conn: conn, runs: make(chan *queryRun), running: map[uint64]*query{}}
	q.sender, q.places, q.room = pipeline.NewSender(q.send), newPlaces(q.isBackedUp), sync.NewCond(&q.mu)
	context.AfterFunc(life, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.room.Broadcast()
	})
	go q.sender.Run(life.Done())
	in := bufio.NewReaderSize(conn, laneBufferBytes)
	for {
		b, err := q.receive(in)
		if err != nil {
			return // the host notices the end of the connection, and reports the reason
		}
		if len(b.queries) > 0 {
			b.start()
		}
	}
}

// receive waits for a message. It returns the queries of this message and of all other messages that
// have already arrived.
func (q *queryServer) receive(in *bufio.Reader) (*queryRun, error) {
	b := &queryRun{s: q}
	for {
		m, err := readMessage(in, fsmpb.RequestBytesMax)
		if err != nil {
			return nil, err
		}
		if err := q.take(m, b); err != nil {
			return nil, err
		}
		if !hasMessage(in) {
			return b, nil
		}
	}
}

// hasMessage reports whether a whole message can be read without waiting.
func hasMessage(in *bufio.Reader) bool {
	if in.Buffered() < lengthBytes {
		return false
	}
	head, _ := in.Peek(lengthBytes)
	return in.Buffered()-lengthBytes >= int(binary.LittleEndian.Uint32(head))
}

// take decodes a message. It adds the query to b, or cancels a query that is running.
func (q *queryServer) take(m []byte, b *queryRun) error {
	n := &query{life: q.life}
	cancel := false
	if err := eachField(m, func(tag byte, v value) error {
		switch tag {
		case queryData:
			n.q.Data = v.bytes
		case queryIndex:
			n.q.Index = v.num
		case queryTime:
			n.q.Time = int64(v.num)
		case queryID:
			n.id = v.num
		case queryCancel:
			cancel = v.num != 0
		}
		return nil
	}); err != nil {
		return err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if !cancel {
		q.running[n.id] = n
		b.queries = append(b.queries, n)
	} else if n := q.running[n.id]; n != nil {
		n.cancel()
	}
	return nil
}

// queryRun runs queries that have arrived together. One goroutine is enough while they are quick.
// A second one is always ready to take over, so that a slow query delays no other.
type queryRun struct {
	s       *queryServer
	queries []*query
	next    atomic.Int64
	ready   atomic.Bool // another goroutine was started, but has not taken a query yet
}

// start runs queries in another goroutine.
func (b *queryRun) start() {
	select {
	case b.s.runs <- b:
	default: // no goroutine is idle
		go b.s.worker(b)
	}
}

// worker answers the queries of b. Then it waits for more queries, unless idleMax other goroutines
// already wait.
func (q *queryServer) worker(b *queryRun) {
	for {
		b.run()
		q.mu.Lock()
		stays := q.idle < idleMax
		if stays {
			q.idle++
		}
		q.mu.Unlock()
		if !stays {
			return
		}
		select {
		case b = <-q.runs:
		case <-q.life.Done():
			return
		}
		q.mu.Lock()
		q.idle--
		q.mu.Unlock()
	}
}

func (b *queryRun) run() {
	for first := true; int(b.next.Load()) < len(b.queries); first = false {
		taken := b.s.places.take(b.s.life.Done())
		if taken == nil {
			return
		}
		i := int(b.next.Add(1)) - 1
		if first {
			b.ready.Store(false)
		}
		if i+1 < len(b.queries) && !b.ready.Swap(true) {
			b.start()
		}
		if i < len(b.queries) {
			b.s.answer(b.queries[i])
		}
		taken.leave()
	}
}

func (q *queryServer) answer(n *query) {
	m := answerOut{id: n.id}
	err := n.Err()
	if err == nil {
		m.answer, err = q.s.query(n, n.q)
	}
	if err != nil {
		m.failure = encodeFailure(err)
	}
	n.cancel() // releases what the machine has derived from the context
	q.mu.Lock()
	for len(q.answers) >= writeBytes {
		if q.life.Err() != nil {
			q.mu.Unlock()
			return
		}
		q.room.Wait()
	}
	delete(q.running, n.id)
	alone := len(q.running) == 0
	first := len(q.answers) == 0
	q.answers = m.appendMessage(q.answers)
	q.mu.Unlock()
	if alone || first {
		q.sender.Send(alone)
	}
}

func (q *queryServer) isBackedUp() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.answers) >= writeBytes
}

// send writes the waiting answers with one system call.
func (q *queryServer) send(bool) {
	q.mu.Lock()
	b := q.answers
	q.answers = q.spare
	q.room.Broadcast()
	q.mu.Unlock()
	q.spare = write(q.conn, b)
}

// The fields of QueryRequest and QueryReply; see frame.go.
const (
	queryData   = 1<<3 | tagBytes
	queryIndex  = 2<<3 | tagVarint
	queryTime   = 3<<3 | tagFixed64
	queryID     = 4<<3 | tagVarint
	queryCancel = 5<<3 | tagVarint

	answerValue   = 1<<3 | tagBytes
	answerFailure = 2<<3 | tagBytes
	answerID      = 3<<3 | tagVarint
)

// queryOut encodes a QueryRequest.
type queryOut struct {
	data   []byte
	index  uint64
	time   int64
	id     uint64
	cancel bool
}

func (m *queryOut) size() int {
	n := sizeBytesField(len(m.data)) + sizeVarintField(m.index) + sizeFixedField(m.time) + sizeVarintField(m.id)
	if m.cancel {
		n += 2
	}
	return n
}

// appendMessage appends the length and the message.
func (m *queryOut) appendMessage(b []byte) []byte {
	b = binary.LittleEndian.AppendUint32(b, uint32(m.size()))
	b = appendBytesField(b, queryData, m.data)
	b = appendVarintField(b, queryIndex, m.index)
	b = appendFixedField(b, queryTime, m.time)
	b = appendVarintField(b, queryID, m.id)
	if m.cancel {
		b = append(b, queryCancel, 1)
	}
	return b
}

// answerOut encodes a QueryReply.
type answerOut struct {
	answer  []byte
	failure []byte // an encoded Failure, which may be empty; nil if the query succeeded
	id      uint64
}

func (m *answerOut) size() int {
	n := sizeBytesField(len(m.answer)) + sizeVarintField(m.id)
	if m.failure != nil {
		n += sizeItem(len(m.failure))
	}
	return n
}

// appendMessage appends the length and the message.
func (m *answerOut) appendMessage(b []byte) []byte {
	b = binary.LittleEndian.AppendUint32(b, uint32(m.size()))
	b = appendBytesField(b, answerValue, m.answer)
	if m.failure != nil {
		b = binary.AppendUvarint(append(b, answerFailure), uint64(len(m.failure)))
		b = append(b, m.failure...)
	}
	return appendVarintField(b, answerID, m.id)
}

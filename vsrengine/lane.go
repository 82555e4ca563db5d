package vsrengine

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// link sends messages to one peer. It has two lanes, each with its own connection, so that
// control messages never wait behind bulk data (D14).
type link struct {
	h       *hub
	to      engine.NodeID
	control *lane
	bulk    *lane
	resting atomic.Int32 // number of this node's idle replicas that exchange no heartbeats with the peer now (rest.go)
	heard   heard
}

func newLink(h *hub, to engine.NodeID) *link {
	l := &link{h: h, to: to}
	l.control = &lane{h: h, to: to, plane: engine.PlaneVSR, wake: make(chan struct{}, 1)}
	l.bulk = &lane{h: h, to: to, plane: engine.PlaneBulk, wake: make(chan struct{}, 1)}
	return l
}

// send queues a message. The bulk lane takes the messages that isBulk selects, because
// they may need data from the disk.
func (l *link) send(e *replica, m *vsr.Message) {
	lane := l.control
	if isBulk(m) {
		lane = l.bulk
	}
	if !lane.put(outgoing{e: e, msg: *m}) {
		e.counts.sendDropped.Add(1)
	}
	if lane == l.bulk {
		lane.notify()
	}
}

func (l *link) hello(h *vsrwire.Hello) {
	l.control.put(outgoing{hello: h})
	l.control.notify()
}

// resetBackoff is called when the peer has sent something: the next dial need not wait.
func (l *link) resetBackoff() {
	l.control.resetBackoff()
	l.bulk.resetBackoff()
}

func isBulk(m *vsr.Message) bool {
	switch m.Kind {
	case vsr.NewState, vsr.Entries, vsr.Chunk:
		return true
	}
	return firstInJournal(m.Entries) < len(m.Entries)
}

// lane sends messages to one peer over one connection. The lane's goroutine starts with
// the first message, dials on demand and does all writes that may block. If only one
// group of the node is active, the goroutine that queued a message also does small writes
// (trySend), because waking another goroutine costs more than the write.
//
// The mutex mu guards the fields from "queue" to "backoff". The mutex "sending" guards
// the connection, the encoder and all other fields after it.
type lane struct {
	h          *hub
	to         engine.NodeID
	plane      engine.Plane
	wake       chan struct{}
	dialFailed atomic.Bool // the last attempt to dial failed

	mu      sync.Mutex
	queue   []outgoing
	bytes   int  // size of the queue
	up      bool // there is a connection
	started bool
	offered *reader   // the reader of a connection that the peer has offered, and that the lane does not use yet
	dialAt  time.Time // earliest time of the next dial
	backoff time.Duration

	sending     sync.Mutex
	accepted    *reader     // of the last connection that the peer has offered
	dialed      *reader     // of the lane's own connection
	unsent      net.Buffers // rest of a frame that was written only in part; the rest is written before any other frame
	spare       []outgoing
	needsHello  bool      // the connection is new, and its first frame must begin with hellos
	deadlineSet time.Time // when the write deadline was last set
	enc         vsrwire.Encoder
	bufs        net.Buffers
	piece       net.Buffers // the memory of "writing", which a write uses up
	writing     net.Buffers
	rate        bucket
}

// outgoing is something to send: a message of the replica e, or a hello. If both e and hello are
// nil, it is a beat, which shows the peer that this node is alive.
type outgoing struct {
	e     *replica
	msg   vsr.Message
	hello *vsrwire.Hello
}

func (p *outgoing) bytes() int {
	n := 256
	for i := range p.msg.Entries {
		n += 128 + int(p.msg.Entries[i].Size)
	}
	if p.msg.Log != nil {
		n += 100 * len(p.msg.Log.Headers)
	}
	return n
}

const (
	laneBytesMax  = 32 << 20  // most bytes queued for a slow peer
	laneBytesDown = 1 << 20   // most bytes queued for a peer that is not connected
	frameBytes    = 1 << 20   // a frame that has reached this size gets no further messages
	pieceBytes    = 128 << 10 // a connection ends if it takes less than this within writeTimeout
	writeTimeout  = 10 * time.Second
)

// put queues a message. It returns false if the queue is full or the hub has ended. put
// does not send: the caller calls notify or trySend afterwards.
func (l *lane) put(p outgoing) bool {
	n := p.bytes()
	l.mu.Lock()
	limit := laneBytesMax
	if !l.up {
		limit = laneBytesDown
	}
	if l.bytes+n > limit && l.bytes > 0 {
		l.mu.Unlock()
		return false
	}
	l.queue = append(l.queue, p)
	l.bytes += n
	start := !l.started
	l.started = true
	l.mu.Unlock()
	return !start || l.h.Go(l.run)
}

// notify makes the lane's goroutine send the queue.
func (l *lane) notify() { notify.Poke(l.wake) }

// trySend sends the queue if that needs no waiting, and otherwise leaves it to the
// lane's goroutine.
func (l *lane) trySend() {
	if l.h.severalAwake.Load() || !l.sending.TryLock() {
		l.notify()
		return
	}
	sent := l.writeNonBlocking()
	l.sending.Unlock()
	if !sent {
		l.notify()
	}
}

// writeNonBlocking sends the queue if that needs no waiting, and reports whether all of
// it was sent. The caller holds l.sending.
func (l *lane) writeNonBlocking() bool {
	r := l.current()
	if r == nil || r.ended.Load() || l.needsHello || len(l.unsent) > 0 {
		return false
	}
	c, ok := r.conn.(tryWriter)
	if !ok {
		return false
	}
	batch, ok := l.takeQueue(true)
	if !ok {
		return false
	}
	l.enc.Reset()
	for i := range batch {
		_ = l.add(&batch[i]) // only messages that need the disk can fail
	}
	clear(batch)
	l.spare = batch
	if l.enc.Empty() {
		return true
	}
	l.bufs = l.enc.Frame(l.bufs[:0])
	l.unsent = l.bufs
	switch ok, err := c.TryWriteBuffers(&l.unsent); {
	case err != nil:
		l.abandon()
	case !ok || len(l.unsent) > 0:
		return false
	}
	l.resetFrame()
	return true
}

// countDropped counts messages that are dropped because the peer is unreachable.
func (l *lane) countDropped(batch []outgoing) {
	for i := range batch {
		if e := batch[i].e; e != nil {
			e.counts.sendDropped.Add(1)
		}
	}
}

// takeQueue returns the queue and starts a new one, which reuses the memory of l.spare. With "atOnce",
// it returns false and takes nothing if the queue needs the lane's goroutine: it does not fit into one
// frame, or the lane must change its connection first.
func (l *lane) takeQueue(atOnce bool) (batch []outgoing, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if atOnce && (l.bytes > frameBytes || l.offered != nil) {
		return nil, false
	}
	batch, l.queue, l.bytes = l.queue, l.spare[:0], 0
	return batch, true
}

// run is the lane's goroutine.
func (l *lane) run() {
	defer func() {
		l.sending.Lock()
		l.disconnect()
		l.sending.Unlock()
	}()
	for {
		select {
		case <-l.wake:
		case <-l.h.Context().Done():
			return
		}
		for more := true; more; {
			l.sending.Lock()
			more = l.sendAll()
			l.sending.Unlock()
		}
	}
}

// sendAll sends the queue. It returns false if there was nothing to send. The caller
// holds l.sending.
func (l *lane) sendAll() bool {
	if len(l.unsent) > 0 && l.writeRest() != nil {
		l.abandon()
	}
	batch, _ := l.takeQueue(false)
	if len(batch) == 0 {
		l.spare = batch
		return false
	}
	if !l.connect() {
		l.countDropped(batch)
	} else if l.write(batch) != nil {
		l.abandon()
	}
	clear(batch)
	l.spare = batch
	return true
}

// write sends messages in as few frames as the frame size allows.
func (l *lane) write(batch []outgoing) error {
	l.enc.Reset()
	if l.needsHello {
		l.greet()
	}
	for i := range batch {
		if err := l.add(&batch[i]); err != nil {
			return err
		}
		if l.enc.Len() >= frameBytes || l.plane == engine.PlaneBulk && l.enc.Len() >= pieceBytes { // the peer confirms only whole frames
			if err := l.flush(); err != nil {
				return err
			}
		}
	}
	return l.flush()
}

// add puts a message or a hello into the frame.
func (l *lane) add(p *outgoing) error {
	if p.hello != nil {
		l.enc.AddHello(p.hello)
		return nil
	}
	if p.e == nil {
		return l.enc.Add(beatGroup, &p.msg)
	}
	return l.pack(p)
}

// pack adds a message to the frame, after reading the parts that are on disk.
func (l *lane) pack(p *outgoing) error {
	if l.plane == engine.PlaneBulk {
		if !p.e.loadFromDisk(&p.msg) {
			return nil
		}
		if n := len(p.msg.Data); n > 0 && !l.rate.wait(l.h.Context(), n, p.e.set.snapshotRate) {
			return net.ErrClosed
		}
	}
	before := l.enc.Len()
	if err := l.enc.Add(p.e.conf.Group.ID, &p.msg); err != nil {
		p.e.log.Error("a message cannot be encoded; it is not sent", "kind", p.msg.Kind, "err", err)
	} else if p.e.trace != nil {
		p.e.trace.onSent(l.to, &p.msg, l.enc.Len()-before)
	}
	return nil
}

// buffersWriter is a connection that can write several buffers with one call. tryWriter
// can do so without blocking; the result is false if the write would have to block.
type (
	buffersWriter interface {
		WriteBuffers(*net.Buffers) (int64, error)
	}
	tryWriter interface {
		TryWriteBuffers(*net.Buffers) (bool, error)
	}
)

func (l *lane) flush() error {
	if l.enc.Empty() {
		return nil
	}
	l.bufs = l.enc.Frame(l.bufs[:0])
	l.unsent = l.bufs
	return l.writeRest()
}

// writeRest writes the rest of a frame. Each piece has its own deadline. With one for the whole frame, a
// slow link would lose a large frame each time that it is sent.
func (l *lane) writeRest() (err error) {
	conn := l.current().conn
	for err == nil && len(l.unsent) > 0 {
		if err = l.extendDeadline(conn); err != nil {
			return err
		}
		l.takePiece()
		if w, ok := conn.(buffersWriter); ok {
			_, err = w.WriteBuffers(&l.writing)
		} else {
			_, err = l.writing.WriteTo(conn)
		}
		clear(l.piece)
	}
	l.resetFrame()
	return err
}

// takePiece moves up to pieceBytes from l.unsent to l.writing.
func (l *lane) takePiece() {
	l.piece = l.piece[:0]
	for room := pieceBytes; room > 0 && len(l.unsent) > 0; {
		b := l.unsent[0]
		n := min(len(b), room)
		l.piece, room = append(l.piece, b[:n]), room-n
		if l.unsent[0] = b[n:]; n == len(b) {
			l.unsent = l.unsent[1:]
		}
	}
	l.writing = l.piece
}

// resetFrame releases the frame that was sent.
func (l *lane) resetFrame() {
	clear(l.bufs)
	l.unsent = nil
	l.enc.Reset()
}

// extendDeadline bounds how long a write can block. It moves the deadline only every
// writeTimeout/4, because setting a deadline costs as much as sending a small frame.
func (l *lane) extendDeadline(conn net.Conn) error {
	now := time.Now()
	if now.Sub(l.deadlineSet) < writeTimeout/4 {
		return nil
	}
	l.deadlineSet = now
	return conn.SetWriteDeadline(now.Add(writeTimeout))
}

// bucket limits the rate of bytes.
type bucket struct{ free time.Time }

// wait blocks until n bytes may be sent. It returns false if ctx ends first.
func (b *bucket) wait(ctx context.Context, n, perSecond int) bool {
	now := time.Now()
	if b.free.Before(now) {
		b.free = now
	}
	pause := b.free.Sub(now)
	b.free = b.free.Add(time.Duration(float64(n) / float64(perSecond) * float64(time.Second)))
	return pause <= 0 || notify.Sleep(ctx, pause)
}

package memnet

import (
	"cmp"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// bufferBytesMax is how much data one direction of a connection buffers before writes
	// block, unless the link has another Window.
	bufferBytesMax = 64 << 10
	// segmentBytesMax is the largest segment. A longer write is split into segments, which
	// may have different delays.
	segmentBytesMax = 16 << 10
	// turnBytesMin is the least that a connection may send in one turn on a link with a Bandwidth,
	// and turnsMax the most turns that such a link has in a second.
	turnBytesMin, turnsMax = 1460, 100
)

// half is one direction of a connection: a bounded queue of segments, each with a delivery
// time. Invariants: size is the total number of queued and unsent bytes and at most the link's Window;
// delivery times do not decrease.
type half struct {
	link, back *link       // link from the writer's host to the reader's host, and the link back
	port       string      // the listener's
	dropped    atomic.Bool // by Network.Forget

	mu       sync.Mutex
	cond     sync.Cond
	rng      *rand.Rand
	segments []segment
	size     int
	lastDue  time.Time
	// unsent waits for a link with a Bandwidth. The connection's next turn is not before nextTurn.
	unsent   []byte
	nextTurn alarm
	// tooLong is the length of a write that the link has swallowed, or 0. It waits in unsent.
	tooLong int
	// ended is the error for further writes, or nil while writes are allowed. The reader gets
	// last after the data, and not before endDue. If last is nil, it waits for ever.
	ended, last error
	endDue      time.Time
	unread      bool      // the reader has closed its end
	unreadDue   time.Time // when the writer learns that
	forgotten   error     // why the reader's host no longer knows the connection; the writer is not told
	broken      bool
	readBy      alarm
	writeBy     alarm
	delivery    *time.Timer
}

type segment struct {
	data []byte
	due  time.Time // delivery time; zero means at once
}

// alarm is a read or write deadline, with the timer that wakes the waiting call.
type alarm struct {
	at    time.Time
	timer *time.Timer
}

func (a *alarm) passed() bool { return !a.at.IsZero() && !time.Now().Before(a.at) }

func newHalf(l, back *link, port string, rng *rand.Rand) *half {
	h := &half{link: l, back: back, port: port, rng: rng}
	h.cond.L = &h.mu
	return h
}

// wake wakes waiting reads and writes, which then check again whether they can continue.
func (h *half) wake() {
	h.mu.Lock()
	h.send()
	h.cond.Broadcast()
	h.mu.Unlock()
}

func (h *half) read(p []byte) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for {
		switch {
		case h.unread:
			return 0, net.ErrClosed
		case h.broken:
			return 0, syscall.ECONNRESET
		case h.forgotten != nil:
			return 0, h.forgotten
		case h.readBy.passed():
			return 0, os.ErrDeadlineExceeded
		case len(p) == 0:
			return 0, nil
		}
		h.send()
		if !h.isBlocked() {
			if n := h.take(p); n > 0 {
				h.cond.Broadcast()
				return n, nil
			}
			if h.atEnd() {
				return 0, h.last
			}
		}
		h.cond.Wait()
	}
}

// take fills p with data whose delivery time has come. If the next segment is not due yet,
// it sets a timer for that segment.
func (h *half) take(p []byte) int {
	n := 0
	for n < len(p) && len(h.segments) > 0 {
		s := &h.segments[0]
		if !s.due.IsZero() && s.due.After(time.Now()) {
			h.wakeAt(s.due)
			break
		}
		k := copy(p[n:], s.data)
		n += k
		s.data = s.data[k:]
		if len(s.data) == 0 {
			h.segments[0] = segment{}
			h.segments = h.segments[1:]
		}
	}
	h.size -= n
	return n
}

func (h *half) atEnd() bool {
	if h.last == nil || h.size > 0 {
		return false
	}
	if h.endDue.After(time.Now()) {
		h.wakeAt(h.endDue)
		return false
	}
	return true
}

func (h *half) wakeAt(t time.Time) {
	if h.delivery == nil {
		h.delivery = time.AfterFunc(time.Until(t), h.wake)
		return
	}
	h.delivery.Reset(time.Until(t))
}

func (h *half) write(p []byte) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := 0
	for {
		switch {
		case n == len(p) && n > 0:
			return n, nil
		case h.broken:
			return n, syscall.ECONNRESET
		case h.ended != nil:
			return n, h.ended
		case h.writeBy.passed():
			return n, os.ErrDeadlineExceeded
		case h.unread && h.forgotten == nil && !h.isCut() && !h.unreadDue.After(time.Now()):
			// As with TCP, data to a closed socket is answered with a reset.
			return n, syscall.EPIPE
		case len(p) == 0:
			return 0, nil
		}
		if room := min(cmp.Or(h.link.state.Load().Window, bufferBytesMax)-h.size, segmentBytesMax, len(p)-n); room > 0 {
			h.put(p[n : n+room])
			n += room
			h.cond.Broadcast()
			continue
		}
		if h.unread && h.unreadDue.After(time.Now()) {
			h.wakeAt(h.unreadDue)
		}
		h.cond.Wait()
	}
}

// isBlocked reports whether data cannot pass.
func (h *half) isBlocked() bool { return h.link.isCut(h.port) || h.dropped.Load() }

// isCut reports whether data or its acknowledgements cannot pass.
func (h *half) isCut() bool { return h.isBlocked() || h.back.isCut(h.port) }

// drawBreak decides whether a write of so many bytes breaks the connection, and how many arrive.
func (h *half) drawBreak(bytes int) (arrive int, breaks bool) {
	chance := h.link.state.Load().Break
	if chance == 0 {
		return bytes, false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.rng.Float64() >= chance {
		return bytes, false
	}
	return []int{0, h.rng.IntN(bytes + 1), bytes}[h.rng.IntN(3)], true
}

// put takes a copy of p from the writer.
func (h *half) put(p []byte) {
	h.size += len(p)
	if h.tooLong == 0 && h.link.swallows(len(p)) {
		h.tooLong = len(p)
	}
	if len(h.unsent) == 0 && h.tooLong == 0 && h.link.state.Load().Bandwidth == 0 {
		h.queue(p, h.due(time.Now()))
		return
	}
	h.unsent = append(h.unsent, p...)
	h.send()
}

// send passes unsent bytes to the link, if the connection's last turn is over. So connections
// share a link fairly, and a small message does not wait for all of another's large one.
func (h *half) send() {
	if h.link.swallows(h.tooLong) {
		return
	}
	h.tooLong = 0
	if len(h.unsent) == 0 || h.isBlocked() || h.nextTurn.at.After(time.Now()) {
		return
	}
	n, sent := len(h.unsent), time.Now()
	if bandwidth := h.link.state.Load().Bandwidth; bandwidth > 0 {
		n = min(n, max(turnBytesMin, bandwidth/turnsMax))
		sent = h.link.occupy(n, bandwidth)
		h.nextTurn = alarm{sent, time.AfterFunc(time.Until(sent), h.wake)}
	}
	h.queue(h.unsent[:n], h.due(sent))
	h.unsent = h.unsent[n:]
}

// queue adds a copy of p to the segments.
func (h *half) queue(p []byte, due time.Time) {
	if last := len(h.segments) - 1; last >= 0 && due.IsZero() && h.segments[last].due.IsZero() &&
		len(h.segments[last].data)+len(p) <= segmentBytesMax {
		h.segments[last].data = append(h.segments[last].data, p...)
		return
	}
	h.segments = append(h.segments, segment{data: append([]byte(nil), p...), due: due})
}

// due returns the delivery time of data that is sent now or later. It is never before the
// delivery time of earlier data. The zero time means at once.
func (h *half) due(sent time.Time) time.Time {
	if due := sent.Add(h.link.lateness(h.rng)); due.After(h.lastDue) {
		h.lastDue = due
	}
	if !h.lastDue.After(time.Now()) {
		return time.Time{}
	}
	return h.lastDue
}

// finish ends writing. Later writes fail with "further". The reader still gets the
// queued data, and then "last". The result is when it gets that at the earliest.
func (h *half) finish(further, last error) time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ended == nil {
		h.last, h.endDue = last, h.due(time.Now())
	}
	if h.ended != net.ErrClosed {
		h.ended = further
	}
	h.writeBy.stop()
	h.cond.Broadcast()
	return h.endDue
}

// loseWriter ends writing, and loses what has not arrived. The reader is not told.
func (h *half) loseWriter(why error) {
	h.finish(why, nil)
	h.mu.Lock()
	defer h.mu.Unlock()
	arrived := 0
	if !h.isBlocked() {
		arrived = slices.IndexFunc(h.segments, func(s segment) bool { return s.due.After(time.Now()) })
	}
	if arrived >= 0 {
		h.segments = h.segments[:arrived]
	}
	h.unsent, h.size, h.last = nil, 0, nil
	for _, s := range h.segments {
		h.size += len(s.data)
	}
}

// loseReader ends reading. The writer is not told.
func (h *half) loseReader(why error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.forgotten = why
	h.cond.Broadcast()
}

// queued returns the number of bytes that have been written and not read.
func (h *half) queued() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.size
}

// closeReader drops the unread data. The writer learns of it at the given time. It returns
// false if the reader was already closed.
func (h *half) closeReader(due time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	was := h.unread
	h.unread, h.unreadDue = true, due
	if h.forgotten == nil {
		h.segments, h.unsent, h.size = nil, nil, 0
	}
	h.readBy.stop()
	if h.delivery != nil {
		h.delivery.Stop()
	}
	h.cond.Broadcast()
	return !was
}

func (h *half) reset() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.broken = true
	h.segments, h.unsent, h.size = nil, nil, 0
	h.cond.Broadcast()
}

// noteReset is called when the reader's end has been refused a write. If the other end has finished,
// that was a reset, and what is still on its way is lost. Programs rely on it: gRPC leaves a
// connection that cannot be written to its reader, and retries without a pause until that has noticed.
func (h *half) noteReset() {
	h.mu.Lock()
	onItsWay := h.ended != nil && (h.last == nil || len(h.unsent) > 0 || h.lastDue.After(time.Now()) || h.isBlocked())
	h.cond.Broadcast()
	h.mu.Unlock()
	if onItsWay {
		h.reset()
	}
}

// setDeadline sets the given alarm, which is readBy or writeBy. It fails for readBy if the reader
// has closed its end, and for writeBy if the writer has closed its end.
func (h *half) setDeadline(a *alarm, t time.Time) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if (a == &h.readBy && h.unread) || (a == &h.writeBy && h.ended == net.ErrClosed) {
		return net.ErrClosed
	}
	a.stop()
	a.at = t
	if d := time.Until(t); !t.IsZero() && d > 0 {
		a.timer = time.AfterFunc(d, h.wake)
	}
	h.cond.Broadcast()
	return nil
}

func (a *alarm) stop() {
	if a.timer != nil {
		a.timer.Stop()
		a.timer = nil
	}
}

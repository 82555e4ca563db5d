package idle

import (
	"net"
	"sync"
	"time"
)

// gatherer sends items of many groups over one connection. Items that are added within a short
// time share a frame.
//
// Invariants, under mu: the field "writing" is true while a goroutine writes to the connection.
// This goroutine releases mu for the write, and afterwards also sends the items that were added
// during the write. The field "due" is the earliest time at which a waiting item must be sent.
type gatherer[T any] struct {
	conn net.Conn
	// encode appends an item just before it is sent. It returns false to leave the item out.
	encode func(b []byte, item T) ([]byte, bool)
	failed func(error)

	mu      sync.Mutex
	waiting []T
	owed    bool // a frame must be sent, even an empty one
	due     time.Time
	timer   *time.Timer
	writing bool
	spare   []T
	frame   []byte
}

// writeTimeout limits the write of one frame. Frames are small, so only a peer that has stopped
// reading can block a write.
const writeTimeout = 200 * time.Millisecond

func newGatherer[T any](c net.Conn, encode func([]byte, T) ([]byte, bool), failed func(error)) *gatherer[T] {
	g := &gatherer[T]{conn: c, encode: encode, failed: failed}
	g.timer = time.AfterFunc(time.Hour, g.flush)
	g.timer.Stop()
	return g
}

// add sends an item within the given time, or at once if "within" is 0.
func (g *gatherer[T]) add(item T, within time.Duration) {
	g.mu.Lock()
	g.waiting = append(g.waiting, item)
	if due := time.Now().Add(within); within > 0 && (len(g.waiting) == 1 || due.Before(g.due)) {
		g.due = due
		g.timer.Reset(within)
	}
	g.mu.Unlock()
	if within <= 0 {
		g.flush()
	}
}

// post sends an item at once, but in another goroutine. So a peer that does not read blocks no caller.
func (g *gatherer[T]) post(item T) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting = append(g.waiting, item)
	if !g.writing { // otherwise the writer takes it
		go g.flush()
	}
}

// touch sends a frame at once, even an empty one.
func (g *gatherer[T]) touch() {
	g.mu.Lock()
	g.owed = true
	g.mu.Unlock()
	g.flush()
}

// flush sends all waiting items, unless another goroutine is already sending.
func (g *gatherer[T]) flush() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for !g.writing && (len(g.waiting) > 0 || g.owed) {
		items, owed := g.waiting, g.owed
		g.waiting, g.spare, g.writing, g.owed = g.spare, nil, true, false
		g.timer.Stop()
		g.mu.Unlock()
		err := g.write(items, owed)
		clear(items)
		g.mu.Lock()
		g.spare, g.writing = items[:0], false
		if err != nil {
			g.mu.Unlock()
			g.failed(err)
			g.mu.Lock()
			return
		}
	}
}

func (g *gatherer[T]) write(items []T, owed bool) error {
	for len(items) > 0 || owed {
		n, sent := min(len(items), heartbeatsMax), 0
		g.frame = append(g.frame[:0], make([]byte, heartbeatFrameBytes)...)
		for _, item := range items[:n] {
			var ok bool
			if g.frame, ok = g.encode(g.frame, item); ok {
				sent++
			}
		}
		items = items[n:]
		if sent == 0 && !owed {
			continue
		}
		owed = false
		appendFrameHeader(g.frame[:0], sent)
		if err := g.conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
			return err
		}
		if _, err := g.conn.Write(g.frame); err != nil {
			return err
		}
	}
	return nil
}

func (g *gatherer[T]) stop() { g.timer.Stop() }

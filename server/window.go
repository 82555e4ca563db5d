package server

import (
	"io"
	"sync"
	"time"
)

// The requests of an HTTP/2 connection share its window, and net/http gives that back only as handlers read.
// So a body that waits holds up to streamWindow of it, and only so many may wait that one such part is left.
const (
	streamWindow = 256 << 10
	unreadMax    = 7
	connWindow   = (unreadMax + 1) * streamWindow
	// pausedAfter is how long a stream is not read before it counts as waiting. Shorter pauses are ordinary back-pressure.
	pausedAfter = time.Second
)

// pause reports whether one more body may wait. If so, the caller must call resume later.
func (c *connection) pause() bool {
	if c.unread.Add(1) > unreadMax {
		c.resume()
		return false
	}
	return true
}

func (c *connection) resume() { c.unread.Add(-1) }

// watchedBody is the body of a stream. It notices when the handler stops reading, for whatever reason.
type watchedBody struct {
	io.ReadCloser
	conn  *connection
	timer *time.Timer

	mu     sync.Mutex
	idle   bool // between two reads
	paused bool // it counts in conn.unread
	ended  bool
}

// watchPauses calls the function "reset" if the body waits and may not. Nothing but a reset frees its window.
func watchPauses(body io.ReadCloser, conn *connection, reset func()) *watchedBody {
	b := &watchedBody{ReadCloser: body, conn: conn, idle: true}
	b.timer = time.AfterFunc(pausedAfter, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.idle && !b.paused {
			if b.paused = conn.pause(); !b.paused {
				reset()
			}
		}
	})
	return b
}

func (b *watchedBody) Read(p []byte) (int, error) {
	b.setIdle(false)
	n, err := b.ReadCloser.Read(p)
	b.setIdle(err == nil)
	return n, err
}

func (b *watchedBody) setIdle(idle bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.paused {
		b.paused = false
		b.conn.resume()
	}
	if b.idle = idle && !b.ended; b.idle {
		b.timer.Reset(pausedAfter)
	} else {
		b.timer.Stop()
	}
}

// end must be called when the handler returns.
func (b *watchedBody) end() {
	b.mu.Lock()
	b.ended = true
	b.mu.Unlock()
	b.setIdle(false)
}

package server

import (
	"io"
	"net/http"
	"sync"
	"time"
)

// guardStalls puts a timeout on each write of the response. If readStalls is true, it also puts a
// timeout on each read of the request body. Without timeouts, clients that stall would occupy
// this node's memory. The time between two writes is not limited, so a stream may be silent. For
// requests whose client may pause between two messages, readStalls must be false.
func (s *Server) guardStalls(w http.ResponseWriter, r *http.Request, readStalls bool) (*stallWriter, *http.Request) {
	limit := s.cfg.StallTimeout
	sw := &stallWriter{ResponseWriter: w, limit: limit, control: http.NewResponseController(w), count: sync.OnceFunc(s.metrics.cut.Inc)}
	sw.timer = time.AfterFunc(limit, sw.cut)
	sw.timer.Stop()
	if readStalls && r.Body != nil && r.Body != http.NoBody {
		b := &stallBody{ReadCloser: r.Body, limit: limit}
		b.timer = time.AfterFunc(limit, func() { sw.interrupt() })
		b.timer.Stop()
		r2 := *r
		r2.Body = b
		return sw, &r2
	}
	return sw, r
}

type stallWriter struct {
	http.ResponseWriter
	limit   time.Duration
	timer   *time.Timer
	control *http.ResponseController
	count   func()
	sent    func() // called when a part of a long message was sent; may be nil
	// wrote is true when the status line has been sent. Later errors cannot change the
	// status.
	wrote bool
	// buffered is true if bytes were written since the last flush.
	buffered bool

	mu sync.Mutex
	// finished is true when the handler is returning. From then on the objects of net/http
	// must not be used: a timer that used them later would crash the process.
	finished bool
}

// past is a deadline that has already expired.
var past = time.Unix(1, 0)

// cut makes a blocked write fail. Any goroutine may call it, even after the handler has
// returned.
func (w *stallWriter) cut() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.finished {
		return
	}
	w.count()
	_ = w.control.SetWriteDeadline(past)
}

// interrupt makes a blocked read fail. It returns false if the read cannot be
// interrupted.
func (w *stallWriter) interrupt() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.finished && w.control.SetReadDeadline(past) == nil
}

// finish must be called when the handler returns.
func (w *stallWriter) finish() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.finished = true
}

func (w *stallWriter) WriteHeader(status int) {
	w.wrote = true
	w.ResponseWriter.WriteHeader(status)
}

// Write writes p in parts, and each part has its own timeout. So a long answer over a slow network
// is not cut off, but an answer to a client that stalls is.
func (w *stallWriter) Write(p []byte) (n int, err error) {
	w.wrote, w.buffered = true, true
	defer w.timer.Stop()
	for {
		w.timer.Reset(w.limit)
		part, err := w.ResponseWriter.Write(p[n:min(n+sentPart, len(p))])
		if n += part; err != nil || n == len(p) {
			return n, err
		}
		if w.sent != nil {
			w.sent()
		}
	}
}

// Flush implements http.Flusher, which the connect library needs.
func (w *stallWriter) Flush() { _ = w.FlushError() }

func (w *stallWriter) FlushError() error {
	w.wrote, w.buffered = true, false
	w.timer.Reset(w.limit)
	defer w.timer.Stop()
	return w.control.Flush()
}

// Unwrap supports http.ResponseController.
func (w *stallWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

type stallBody struct {
	io.ReadCloser
	limit time.Duration
	timer *time.Timer
}

func (b *stallBody) Read(p []byte) (int, error) {
	b.timer.Reset(b.limit)
	defer b.timer.Stop()
	return b.ReadCloser.Read(p)
}

package server

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/protocol/frames"
	"github.com/diarchy/diarchy/internal/protocol/origin"
)

const (
	// silenceMax is the time after which a silent client is disconnected. Clients send
	// something every 20 s.
	silenceMax = time.Minute
	// lingerFor is how long the server waits for the client to close the connection, after it
	// has told the client why the stream ends. If the server closed the connection first, the
	// client could lose answers that it has not read yet.
	lingerFor = time.Second
	// A long message counts as progress before it is complete: each time receivedPart bytes have
	// arrived, or sentPart bytes were sent (see attach). With HTTP/2, flow control has the same
	// effect.
	receivedPart = 64 << 10
	sentPart     = 256 << 10
)

// framesServer runs the streams that use frames (see internal/protocol/frames) instead of gRPC.
type framesServer struct {
	life context.Context // ends when open streams must end at once
	end  context.CancelFunc

	mu      sync.Mutex
	stopped bool
	running sync.WaitGroup
}

func newFramesServer() *framesServer {
	f := &framesServer{}
	f.life, f.end = context.WithCancel(context.Background())
	return f
}

// start serves a connection in a new goroutine. It returns false if the server is stopping.
func (f *framesServer) start(s *Server, conn net.Conn, who sender, owner string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stopped {
		return false
	}
	f.running.Go(func() {
		defer conn.Close()
		defer context.AfterFunc(f.life, func() { conn.Close() })()
		p := newFramesPipe(s, conn)
		why := s.serveBatches(s.newTab(nil, owner).in(origin.Origin{Caller: owner}.In(f.life)), who, p)
		s.refusals.note(who, conn.RemoteAddr().String(), "Stream", why)
		p.close(why, s.cfg.HeaderTimeout)
	})
	return true
}

// wait refuses new streams, and returns when all have ended.
func (f *framesServer) wait() {
	f.mu.Lock()
	f.stopped = true
	f.mu.Unlock()
	f.running.Wait()
}

// framesPipe is the server's end of a stream that uses frames.
type framesPipe struct {
	*frames.Pipe
	conn    *watchedConn
	count   func()
	arrival arrival
}

func newFramesPipe(s *Server, conn net.Conn) *framesPipe {
	w := &watchedConn{Conn: conn, limit: silenceMax}
	return &framesPipe{Pipe: frames.New(w, s.messageBytesMax()), conn: w, count: s.metrics.cut.Inc}
}

func (p *framesPipe) Receive() (*pb.StreamRequest, error) {
	m := new(pb.StreamRequest)
	err := p.Pipe.Receive(m, m)
	p.arrival.stop()
	switch {
	case errors.Is(err, frames.ErrTooLong):
		return nil, engine.ErrTooLarge.Because("%s", err)
	case errors.Is(err, frames.ErrInvalid), errors.Is(err, frames.ErrLast):
		return nil, engine.ErrInvalid.Because("%s", err)
	case errors.Is(err, io.EOF): // the Go client closes both directions, so nobody reads answers
		return nil, net.ErrClosed
	}
	return m, err
}

func (p *framesPipe) Send(m *pb.StreamResponse) error { return p.Pipe.Send(m) }

// attach has a tab admit the messages. When a part of a long message was received, the pipe calls the
// tab's ping; when one was sent, the given function.
func (p *framesPipe) attach(ctx context.Context, t *tab, sent func()) {
	p.Check, p.conn.sent = checkCalls, sent
	p.conn.received = func() {
		p.arrival.progress()
		t.ping()
	}
	p.Admit = func(length int) error {
		room := decodedBytes(length)
		err := t.admit(ctx, "", room)
		p.arrival.start(room, t.s.cfg.StallTimeout, p.cut)
		return err
	}
}

func (p *framesPipe) cut() {
	p.count()
	p.conn.Close()
}

func (p *framesPipe) interrupt() bool {
	p.conn.interrupted.Store(true)
	return p.conn.SetReadDeadline(past) == nil
}

// close tells the client why the stream has ended, and waits until the client closes the
// connection. It says nothing if the connection is broken or the client has ended the stream.
func (p *framesPipe) close(why error, timeout time.Duration) {
	e, told := errors.AsType[*engine.Error](why)
	if !told || p.conn.SetWriteDeadline(time.Now().Add(timeout)) != nil || p.SendLast(errorPB(e)) != nil {
		return
	}
	_ = p.conn.SetReadDeadline(time.Now().Add(lingerFor))
	_, _ = io.Copy(io.Discard, p.conn.Conn)
}

// watchedConn is a connection whose reads fail if nothing arrives for the given time.
type watchedConn struct {
	net.Conn
	limit       time.Duration
	since       time.Time // when the deadline was last set
	interrupted atomic.Bool

	received, sent func() // see framesPipe.attach
	unreported     int    // bytes received since the last call of the function "received"
}

func (c *watchedConn) Read(b []byte) (int, error) {
	if now := time.Now(); now.Sub(c.since) > c.limit/4 { // not for each read, because it costs time
		c.since = now
		if err := c.SetReadDeadline(now.Add(c.limit)); err != nil {
			return 0, err
		}
		if c.interrupted.Load() { // SetReadDeadline may have overwritten the deadline that the method "interrupt" set
			return 0, context.Canceled
		}
	}
	n, err := c.Conn.Read(b)
	if c.unreported += n; c.unreported >= receivedPart {
		c.unreported = 0
		c.received()
	}
	return n, err
}

func (c *watchedConn) Write(b []byte) (n int, err error) {
	for len(b)-n > sentPart {
		part, err := c.Conn.Write(b[n : n+sentPart])
		if n += part; err != nil {
			return n, err
		}
		c.sent()
	}
	part, err := c.Conn.Write(b[n:])
	return n + part, err
}

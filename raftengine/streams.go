package raftengine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// streamLayer is raft's StreamLayer over engine.Streams. Addresses are node IDs, which
// engine.Streams resolves and authenticates. streamLayer keeps a list of its connections, since
// NetworkTransport.Close does not close them.
type streamLayer struct {
	streams  engine.Streams
	group    engine.GroupIdentity
	self     nodeAddr
	listener engine.PeerListener
	ctx      context.Context // ends with the layer, and cancels dials
	cancel   context.CancelFunc
	// awaitStorage blocks incoming requests while this replica's storage hangs.
	awaitStorage func() error
	// term returns the newest term that this replica knows.
	term func() uint64
	// onDead is called when raft closes a connection that it had dialed, and that is stuck. The nodes may not have given it up
	// yet: after earlier dead connections, their audit is more patient than raft's timeout. It is also called when a dial gets no answer.
	onDead func(raft.ServerID)
	// latest has the *layerConn on which raft has last sent a request, for each raft.ServerID. It has an
	// unansweredDial instead if there has been one since.
	latest sync.Map

	mu     sync.Mutex
	closed bool
	conns  map[*layerConn]struct{}
}

var _ raft.StreamLayer = (*streamLayer)(nil)

// nodeAddr is a node ID as a net.Addr.
type nodeAddr engine.NodeID

func (nodeAddr) Network() string  { return "diarchy" }
func (a nodeAddr) String() string { return string(a) }

func newStreamLayer(c *engine.Config) (*streamLayer, error) {
	l, err := c.Streams.Listen(engine.PlaneRaft, c.Group)
	if err != nil {
		return nil, fmt.Errorf("listen for the group's connections: %w", err)
	}
	s := &streamLayer{
		streams: c.Streams, group: c.Group, self: nodeAddr(c.Self), listener: l, conns: map[*layerConn]struct{}{},
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s, nil
}

func (s *streamLayer) Accept() (net.Conn, error) {
	c, err := s.listener.Accept()
	if err != nil {
		return nil, err
	}
	return s.track(&layerConn{Conn: gatedConn{c, s.awaitStorage}, from: raft.ServerID(c.From())})
}

func (s *streamLayer) Addr() net.Addr { return s.self }

// Close ends Accept.
func (s *streamLayer) Close() error { return s.listener.Close() }

func (s *streamLayer) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	c, err := s.streams.Dial(ctx, engine.NodeID(to), engine.PlaneRaft, s.group)
	if err != nil {
		if isUnanswered(err) {
			s.latest.Store(raft.ServerID(to), unansweredDial{})
			s.onDead(raft.ServerID(to))
		}
		return nil, err
	}
	return s.track(&layerConn{Conn: c, to: raft.ServerID(to)})
}

type unansweredDial struct{}

// isUnanswered reports whether a dial has run out of time, here or at the other node, which then hangs up.
func isUnanswered(err error) bool {
	timeout, ok := errors.AsType[net.Error](err)
	return ok && timeout.Timeout() || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// auditedConn is a connection whose node compares the bytes sent with those that have arrived (package streamnet).
type auditedConn interface {
	IsStuck() bool
}

// isStuck reports whether a replica waits in vain for the bytes of the last request to it, or no connection to it opens.
func (s *streamLayer) isStuck(id raft.ServerID) bool {
	latest, _ := s.latest.Load(id)
	switch latest := latest.(type) {
	case unansweredDial:
		return true
	case *layerConn:
		c, ok := latest.Conn.(auditedConn)
		return ok && c.IsStuck()
	}
	return false
}

// transferred returns engine.PeerProgress.Transferred.
func (s *streamLayer) transferred(id raft.ServerID) int64 {
	latest, _ := s.latest.Load(id)
	if c, ok := latest.(*layerConn); ok {
		return c.unanswered.Load()
	}
	return 0
}

// hasRequestFromOther reports whether a replica other than the given one has sent a request that has no response yet.
func (s *streamLayer) hasRequestFromOther(id raft.ServerID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		if c.from != "" && c.from != id && c.unanswered.Load() == 0 { // nothing was written since the last read
			return true
		}
	}
	return false
}

func (s *streamLayer) track(c *layerConn) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = c.Conn.Close()
		return nil, net.ErrClosed
	}
	c.layer = s
	s.conns[c] = struct{}{}
	return c, nil
}

// closeConns closes all connections, and makes later connections fail.
func (s *streamLayer) closeConns() {
	s.cancel()
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.closeWhere(func(*layerConn) bool { return true })
}

// closeWhere closes the chosen connections. Their users get an error.
func (s *streamLayer) closeWhere(chosen func(*layerConn) bool) {
	s.mu.Lock()
	conns := slices.Collect(maps.Keys(s.conns))
	s.mu.Unlock()
	for _, c := range conns {
		if chosen(c) {
			_ = c.Conn.Close()
		}
	}
}

type layerConn struct {
	net.Conn
	layer *streamLayer
	to    raft.ServerID // "" if the connection was accepted
	from  raft.ServerID // "" if it was dialed
	// Only the goroutine that sends a request uses until and term.
	until time.Time // the argument of SetDeadline
	term  uint64    // in which the request began
	// unanswered is the number of bytes written since the last read.
	unanswered atomic.Int64
}

// Read implements net.Conn.
func (c *layerConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.unanswered.Store(0)
	return n, err
}

// SetDeadline implements net.Conn. raft calls it before a single request.
func (c *layerConn) SetDeadline(t time.Time) error {
	c.until, c.term = t, c.layer.term()
	return c.Conn.SetDeadline(t)
}

// SetWriteDeadline implements net.Conn. raft calls it before a request on a pipeline.
func (c *layerConn) SetWriteDeadline(t time.Time) error {
	c.term = c.layer.term()
	return c.Conn.SetWriteDeadline(t)
}

// progressBytes is how much of a large request must be sent within transportTimeout.
const progressBytes = 64 << 10

// Write implements net.Conn. raft allows transportTimeout for a request of any size, so over a slow
// link it would begin the same request again and again. Therefore Write extends the deadline while a
// large request makes progress, and its term lasts. The follower would refuse the entries of an earlier
// term, and after several elections they would take most of the link.
func (c *layerConn) Write(b []byte) (int, error) {
	if c.to != "" {
		if latest, _ := c.layer.latest.Load(c.to); latest != c {
			c.layer.latest.Store(c.to, c)
		}
	}
	if len(b) <= progressBytes {
		c.unanswered.Add(int64(len(b)))
		return c.Conn.Write(b)
	}
	written := 0
	for part := range slices.Chunk(b, progressBytes) {
		n, err := c.Conn.Write(part)
		written += n
		c.unanswered.Add(int64(n))
		if next := time.Now().Add(transportTimeout); err == nil && next.After(c.until) && c.layer.term() == c.term {
			c.until, err = next, c.Conn.SetDeadline(next)
		}
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// gatedConn delays incoming data while awaitStorage blocks.
type gatedConn struct {
	net.Conn
	awaitStorage func() error
}

func (c gatedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err == nil {
		if err = c.awaitStorage(); err != nil {
			return 0, err
		}
	}
	return n, err
}

func (c *layerConn) Close() error {
	c.layer.mu.Lock()
	delete(c.layer.conns, c)
	c.layer.mu.Unlock()
	if audited, ok := c.Conn.(auditedConn); ok && c.to != "" && audited.IsStuck() {
		c.layer.onDead(c.to)
	}
	return c.Conn.Close()
}

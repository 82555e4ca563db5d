package streamnet

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/prometheus/client_golang/prometheus"
)

// streamConn is a connection after a successful handshake, accepted or dialed. It
// implements engine.PeerConn.
type streamConn struct {
	net.Conn          // TCP or TLS, perhaps wrapped by Faults
	raw      net.Conn // the TCP connection itself
	owner    *Net
	from     engine.NodeID
	name     string
	inbound  bool
	socket   socket // nil with TLS, with Faults, and on systems other than Linux
	tally
}

// socket writes to a plain TCP connection without waiting, which package net cannot do.
type socket interface {
	tryWrite(b *net.Buffers) (int, error) // see TryWriteBuffers; returns the number of bytes
}

// newConn takes the other node's hello or welcome.
func (s *Net) newConn(over, raw net.Conn, theirs hello, inbound bool) *streamConn {
	c := &streamConn{Conn: over, raw: raw, owner: s, from: theirs.from, name: theirs.name, inbound: inbound}
	if inbound {
		c.id = identifyConn(over, theirs, theirs.from, raw.RemoteAddr())
	} else {
		c.id = identifyConn(over, theirs, s.c.Self, raw.LocalAddr())
	}
	if t, ok := over.(*tls.Conn); ok {
		c.meter, _ = t.NetConn().(*meter)
	}
	if s.c.Faults != nil {
		c.Conn = newFaultConn(over, s.c.Faults.link(c.from))
	}
	c.socket = newSocket(c.Conn)
	return c
}

// register adds a connection to the open ones. The caller holds mu.
func (s *Net) register(c *streamConn) {
	s.opened++
	c.order, c.openedAt = s.opened, s.sweeps.Load()
	c.heard.Store(c.openedAt)
	s.conns[c] = struct{}{}
	if c.id != 0 {
		s.audited[auditKey{c.from, c.id}] = c
	}
}

// From returns the id of the node at the other end.
func (c *streamConn) From() engine.NodeID { return c.from }

// Name returns the name of the node at the other end. With TLS it comes from the
// certificate, otherwise from the other node's first message.
func (c *streamConn) Name() string { return c.name }

// Close ends the connection. A second call returns net.ErrClosed.
func (c *streamConn) Close() error {
	s := c.owner
	s.mu.Lock()
	if _, open := s.conns[c]; open {
		delete(s.conns, c)
		if c.inbound {
			s.inbound--
		}
		if key := (auditKey{c.from, c.id}); s.audited[key] == c {
			delete(s.audited, key)
		}
	}
	s.mu.Unlock()
	return c.Conn.Close()
}

// sever closes the connection without waiting. TLS would send a last message first.
func (c *streamConn) sever() {
	_ = c.raw.Close()
	_ = c.Close()
}

// Read implements net.Conn.
func (c *streamConn) Read(b []byte) (int, error) {
	c.reading.Store(true)
	n, err := c.Conn.Read(b)
	c.reading.Store(false)
	c.noteReceived(n, c.owner.sweeps.Load())
	return n, err
}

// Write implements net.Conn.
func (c *streamConn) Write(b []byte) (int, error) {
	now := c.owner.sweeps.Load()
	c.noteSent(len(b), now)
	n, err := c.Conn.Write(b)
	c.noteSent(n-len(b), now)
	c.owner.sent.Add(uint64(n))
	return n, err
}

// WriteBuffers writes several buffers. On plain TCP it needs one system call, because
// net.Buffers gets the inner connection. If net.Buffers got the streamConn itself, it would
// write the buffers one by one.
func (c *streamConn) WriteBuffers(b *net.Buffers) (int64, error) {
	now, bytes := c.owner.sweeps.Load(), 0
	for _, part := range *b {
		bytes += len(part)
	}
	c.noteSent(bytes, now)
	n, err := b.WriteTo(c.Conn)
	c.noteSent(int(n)-bytes, now)
	c.owner.sent.Add(uint64(n))
	return n, err
}

// TryWriteBuffers writes as much as the connection accepts without waiting, and leaves
// the rest in b. It returns false and writes nothing if that is not supported: with
// TLS, with Faults, and on systems other than Linux. It must not run at the same time as
// another write, and it ignores the write deadline.
func (c *streamConn) TryWriteBuffers(b *net.Buffers) (bool, error) {
	if c.socket == nil {
		return false, nil
	}
	n, err := c.socket.tryWrite(b)
	c.noteSent(n, c.owner.sweeps.Load())
	c.owner.sent.Add(uint64(n))
	return true, err
}

// setTCPOptions makes TCP send small frames at once and detect dead peers.
func setTCPOptions(c net.Conn) {
	t, ok := c.(*net.TCPConn)
	if !ok {
		return
	}
	_ = t.SetNoDelay(true)
	_ = t.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3})
}

type peerListener struct {
	net         *Net
	key         listenerKey
	incarnation uint32
	held        int              // connections that Accept has not returned yet; guarded by net.mu
	queue       chan *streamConn // has room for all held connections; sends need net.mu
	closed      chan struct{}    // closed under net.mu
}

// Accept implements PeerListener.
func (l *peerListener) Accept() (engine.PeerConn, error) {
	select {
	case <-l.closed:
		return nil, net.ErrClosed
	default:
	}
	select {
	case c := <-l.queue:
		l.release()
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// put adds a connection to the queue, in which it has a reserved place.
func (l *peerListener) put(c *streamConn) error {
	l.net.mu.Lock()
	defer l.net.mu.Unlock()
	select {
	case <-l.closed:
		return net.ErrClosed
	default:
	}
	l.queue <- c
	return nil
}

// release frees a place in the queue.
func (l *peerListener) release() {
	l.net.mu.Lock()
	l.held--
	l.net.mu.Unlock()
}

// Close implements PeerListener. It closes the connections that Accept has not returned.
func (l *peerListener) Close() error {
	l.net.mu.Lock()
	var left []*streamConn
	select {
	case <-l.closed:
	default:
		close(l.closed)
		delete(l.net.listeners, l.key)
		for len(l.queue) > 0 {
			left = append(left, <-l.queue)
		}
	}
	l.net.mu.Unlock()
	for _, c := range left {
		_ = c.Close()
	}
	return nil
}

// streamMetrics counts connections between nodes, by outcome.
type streamMetrics struct {
	accepted, dead   prometheus.Counter
	dialed           *prometheus.CounterVec
	refused, dropped *prometheus.CounterVec
	all              []prometheus.Collector
}

func newStreamMetrics() *streamMetrics {
	counter := func(name, help string) prometheus.CounterOpts {
		return prometheus.CounterOpts{Name: "diarchy_peer_" + name, Help: help}
	}
	m := &streamMetrics{
		accepted: prometheus.NewCounter(counter("accepted_total", "Connections accepted on the peer port, before any handshake.")),
		dead:     prometheus.NewCounter(counter("dead_connections_total", "Connections given up because their bytes did not arrive.")),
		dialed:   prometheus.NewCounterVec(counter("dialed_total", "Connections dialed to other nodes, by result."), []string{"result"}),
		refused:  prometheus.NewCounterVec(counter("refused_total", "Handshakes that this node refused, by reason."), []string{"reason"}),
		dropped:  prometheus.NewCounterVec(counter("dropped_total", "Connections dropped without an answer, by reason."), []string{"reason"}),
	}
	// Create all series now: if a series began with its first event, rate() would not count
	// that event.
	for _, result := range []string{"connected", "failed"} {
		m.dialed.WithLabelValues(result)
	}
	for _, reason := range []string{"displaced", "ended", "damaged", "timeout", "oversized", "garbage", "tls"} {
		m.dropped.WithLabelValues(reason)
	}
	for code := engine.RefusedVersion; code <= engine.RefusedBusy; code++ {
		m.refused.WithLabelValues(code.String())
	}
	return m
}

// register registers all metrics of s, or none if one fails. The registerer may be nil.
func (m *streamMetrics) register(reg prometheus.Registerer, s *Net) error {
	if reg == nil {
		return nil
	}
	gauge := func(name, help string, read func() int) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "diarchy_peer_" + name, Help: help}, func() float64 {
			s.mu.Lock()
			defer s.mu.Unlock()
			return float64(read())
		})
	}
	sent := prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "diarchy_peer_sent_bytes_total", Help: "Bytes sent to other nodes after the handshakes, before TLS."},
		func() float64 { return float64(s.sent.Load()) })
	wanted := []prometheus.Collector{
		sent, m.accepted, m.dead, m.dialed, m.refused, m.dropped,
		gauge("connections", "Open connections with other nodes, dialed and accepted.", func() int { return len(s.conns) }),
		gauge("handshakes", "Accepted connections whose handshake is still running.", func() int { return len(s.pending) }),
	}
	for _, c := range wanted {
		if err := reg.Register(c); err != nil {
			m.unregister(reg)
			return errors.Join(errors.New("each streamnet.Net needs a registerer of its own"), err)
		}
		m.all = append(m.all, c)
	}
	return nil
}

func (m *streamMetrics) unregister(reg prometheus.Registerer) {
	for _, c := range m.all {
		reg.Unregister(c)
	}
	m.all = nil
}

// lineLimit limits the log lines that unknown callers can cause. It allows a few each
// second, and then logs how many were left out.
type lineLimit struct {
	mu           sync.Mutex
	second       int64
	lines, muted int
}

const linesPerSecond = 20

func (l *lineLimit) log(log *slog.Logger, level slog.Level, msg string, args ...any) {
	if !log.Enabled(context.Background(), level) {
		return
	}
	l.mu.Lock()
	muted := 0
	if now := time.Now().Unix(); now != l.second {
		l.second, l.lines, muted, l.muted = now, 0, l.muted, 0
	}
	l.lines++
	show := l.lines <= linesPerSecond
	if !show {
		l.muted++
	}
	l.mu.Unlock()
	if muted > 0 {
		log.Warn("left out lines about connections to the peer port", "lines", muted)
	}
	if show {
		log.Log(context.Background(), level, msg, args...)
	}
}

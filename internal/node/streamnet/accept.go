package streamnet

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/system/neterr"
)

// accept accepts connections until the listener is closed. After any other error, such as "too many
// open files", it waits and tries again.
func (s *Net) accept() {
	backoff := notify.Backoff{Min: 5 * time.Millisecond, Max: time.Second}
	for {
		raw, err := s.c.Listener.Accept()
		if err == nil {
			backoff.Reset()
			s.receive(raw)
			continue
		}
		if errors.Is(err, net.ErrClosed) || s.ctx.Err() != nil {
			return
		}
		s.quiet.log(s.c.Logger, slog.LevelWarn, "cannot accept connections from other nodes; trying again", "error", err)
		if !notify.Sleep(s.ctx, backoff.Next()) {
			return
		}
	}
}

// receive starts the handshake of an accepted connection. If too many handshakes are
// running, it drops the oldest.
func (s *Net) receive(raw net.Conn) {
	s.metrics.accepted.Inc()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = raw.Close()
		return
	}
	for len(s.pending) >= s.c.MaxPending {
		if c, ok := s.pending[s.oldest]; ok {
			s.metrics.dropped.WithLabelValues("displaced").Inc()
			delete(s.pending, s.oldest)
			_ = c.Close() // plain TCP, so Close does not wait
		}
		s.oldest++
	}
	id := s.newest
	s.newest++
	s.pending[id] = raw
	s.running.Go(func() {
		if err := s.welcome(raw, id); err != nil {
			s.drop(raw, err)
		}
		s.mu.Lock()
		delete(s.pending, id)
		s.mu.Unlock()
	})
}

// errRefused: the refusal was sent to the caller and logged.
var errRefused = errors.New("refused")

// welcome performs the handshake on the accepting side. If it returns nil, a listener owns
// the connection. Otherwise the caller must close the connection.
func (s *Net) welcome(raw net.Conn, id uint64) error {
	setTCPOptions(raw)
	until := time.Now().Add(s.c.HandshakeTimeout)
	if err := raw.SetDeadline(until); err != nil {
		return err
	}
	g := &guard{Conn: raw, left: handshakeBytesMax, idle: s.c.IdleTimeout, until: until}
	var over *tls.Conn
	conn, lasting := net.Conn(g), raw
	if s.c.TLS != nil {
		over = tls.Server(&meter{Conn: g}, s.c.TLS.Server)
		if err := over.Handshake(); err != nil {
			if isWithoutTLS(err) {
				s.refuse(raw, hello{}, refuse(engine.RefusedIdentity, "this node takes TLS connections only"))
				return errRefused
			}
			return &tlsError{err}
		}
		conn, lasting = over, over
	}
	f, err := readFrame(conn)
	if err != nil {
		return err
	}
	h, no := s.checkHello(f, over)
	if s.c.Faults != nil {
		// While a fault cuts the link, the caller gets no answer and waits until its own
		// timeout.
		ctx, cancel := context.WithDeadline(s.ctx, until)
		defer cancel()
		if s.c.Faults.link(h.from).waitOpen(ctx) != nil {
			return os.ErrDeadlineExceeded
		}
	}
	if no == nil && h.from == s.c.Self {
		return s.welcomeTwin(conn, raw, h)
	}
	if no == nil {
		no = s.checkStamp(h, raw)
	}
	if no == nil {
		var l *peerListener
		var c *streamConn
		if l, c, no = s.reserve(id, h, lasting, raw); no == nil {
			return s.sendWelcome(l, c, g, h)
		}
	}
	s.refuse(conn, h, no)
	return errRefused
}

// refuse sends the caller the reason for the refusal.
func (s *Net) refuse(conn net.Conn, h hello, no *refusal) {
	s.metrics.refused.WithLabelValues(no.code.String()).Inc()
	level := slog.LevelWarn
	if s.isExpected(h, no) {
		level = slog.LevelDebug
	}
	s.quiet.log(s.c.Logger, level, "refused a connection from another node", "reason", no.reason(),
		"node", string(h.from), "name", h.name, "address", conn.RemoteAddr().String())
	_, _ = conn.Write(no.encode())
}

// isExpected reports whether a refusal is normal while nodes and groups start and stop.
// Such a refusal is not logged as a warning.
func (s *Net) isExpected(h hello, no *refusal) bool {
	none := engine.UUID{}
	return no.code == engine.RefusedListener || no.code == engine.RefusedNode && s.isOwnCall(h) ||
		no.code == engine.RefusedCluster && (h.cluster == none || s.c.Cluster() == none)
}

// isWithoutTLS reports whether the caller began the handshake (see handshake.go) without
// TLS.
func isWithoutTLS(err error) bool {
	var header tls.RecordHeaderError
	return errors.As(err, &header) && string(header.RecordHeader[:len(handshakeMagic)]) == handshakeMagic
}

func (s *Net) checkHello(f frame, over *tls.Conn) (hello, *refusal) {
	if !f.isKnown() {
		return hello{}, refuse(engine.RefusedVersion, "this node speaks the peer protocol up to version %d, the caller version %d", stampedVersion, f.version)
	}
	if f.kind != frameHello {
		return hello{}, refuse(engine.RefusedMalformed, "a frame of kind %d", f.kind)
	}
	h, err := decodeHello(f)
	if err != nil {
		return hello{}, refuse(engine.RefusedMalformed, "%s", err)
	}
	if over != nil {
		if no := s.identify(h, over); no != nil {
			return h, no
		}
	}
	if no := sameCluster(h.plane, s.c.Cluster(), h.cluster); no != nil {
		return h, no
	}
	if err := s.c.CheckRelease(h.from); err != nil {
		return h, refuse(engine.RefusedVersion, "%s", err)
	}
	if h.from == s.c.Self && !s.asksForTwin(h) && !s.isOwnCall(h) {
		return h, refuse(engine.RefusedSameID, "node %q and this one (%q) both have the id %s: one of them runs on a copy of the other's data directory and needs a new, empty one",
			h.name, s.c.Name, h.from)
	}
	if h.to != s.c.Self {
		return h, refuse(engine.RefusedNode, "this is node %s (%q), not %s", s.c.Self, s.c.Name, h.to)
	}
	return h, nil
}

// isOwnCall reports whether this node has reached itself, because it has the address that the called node once had.
func (s *Net) isOwnCall(h hello) bool {
	return h.from == s.c.Self && h.name == s.c.Name && h.to != s.c.Self
}

// identify compares the hello with the caller's certificate.
func (s *Net) identify(h hello, over *tls.Conn) *refusal {
	name, no := certifiedName(over)
	if no != nil {
		return no
	}
	if name != h.name {
		return refuse(engine.RefusedIdentity, "the caller says it is node %q and its certificate that it is %q", h.name, name)
	}
	if want, known := s.c.NameOf(h.from); known && want != name {
		return refuse(engine.RefusedIdentity, "node %s is %q, and the certificate is that of %q", h.from, want, name)
	}
	return nil
}

// reserve finds the listener and registers the connection, so that Net.Close also
// closes it.
func (s *Net) reserve(id uint64, h hello, lasting, raw net.Conn) (*peerListener, *streamConn, *refusal) {
	c := s.newConn(lasting, raw, h, true)
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.listeners[listenerKey{h.plane, h.group}]
	switch {
	case l == nil:
		return nil, nil, refuse(engine.RefusedListener, "%s of group %s is not open on this node", h.plane, h.group)
	case l.incarnation != h.incarnation:
		return nil, nil, refuse(engine.RefusedIncarnation, "group %s is in incarnation %d here, the caller in %d", h.group, l.incarnation, h.incarnation)
	case s.inbound >= s.c.MaxConns:
		return nil, nil, refuse(engine.RefusedBusy, "this node has %d connections, which is its limit", s.inbound)
	case l.held >= acceptQueueMax:
		return nil, nil, refuse(engine.RefusedBusy, "%d connections wait to be taken by %s of group %s", l.held, h.plane, h.group)
	}
	delete(s.pending, id)
	l.held++
	s.inbound++
	s.register(c)
	if s.closed {
		_ = raw.Close() // Net.Close ran before the connection was registered, so Net.Close has not closed it
	}
	return l, c, nil
}

// sendWelcome sends the welcome and hands the connection to the listener.
func (s *Net) sendWelcome(l *peerListener, c *streamConn, g *guard, h hello) error {
	err := s.answer(c, g, h)
	if err == nil {
		err = l.put(c)
	} else {
		l.release()
	}
	if err != nil {
		_ = c.Close()
	}
	return err
}

func (s *Net) answer(c *streamConn, g *guard, h hello) error {
	if _, err := c.Conn.Write(s.welcomeFor(h)); err != nil {
		return err
	}
	return g.lift()
}

func (s *Net) welcomeFor(h hello) []byte {
	mine := hello{
		plane: h.plane, cluster: s.c.Cluster(), group: h.group, incarnation: h.incarnation,
		from: s.c.Self, to: h.from, name: s.c.Name, stamped: h.stamped,
	}
	if h.stamped {
		mine.stamp = s.stampFor(h.from)
	}
	return mine.encode(frameWelcome)
}

type tlsError struct{ err error }

func (e *tlsError) Error() string { return "TLS: " + e.err.Error() }
func (e *tlsError) Unwrap() error { return e.err }

// drop closes a connection whose handshake failed, and counts the reason.
func (s *Net) drop(raw net.Conn, err error) {
	defer raw.Close()
	var byTLS *tlsError
	why := "damaged"
	switch {
	case errors.Is(err, errRefused):
		closeGracefully(raw)
		return
	case errors.Is(err, net.ErrClosed), s.ctx.Err() != nil: // the connection was dropped because it was the oldest, or Net is closing
		return
	case errors.Is(err, os.ErrDeadlineExceeded):
		why = "timeout"
	case errors.Is(err, errTooManyBytes):
		why = "oversized"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), neterr.Is(err, syscall.ECONNRESET, syscall.EPIPE):
		// A port scan or health check is not logged.
		s.metrics.dropped.WithLabelValues("ended").Inc()
		return
	case errors.Is(err, errNotOurs):
		why = "garbage"
	case errors.As(err, &byTLS):
		why = "tls"
		closeGracefully(raw)
	}
	s.metrics.dropped.WithLabelValues(why).Inc()
	s.quiet.log(s.c.Logger, slog.LevelWarn, "dropped a connection to the peer port", "reason", err.Error(), "address", raw.RemoteAddr().String())
}

// closeGracefully prepares a connection for Close, so that the other side can still read the last
// message. It ends the sending direction, and then reads what the other side has sent: a Close with
// unread bytes would reset the connection, and the message could be lost.
func closeGracefully(raw net.Conn) {
	const patience, bytesMax = 500 * time.Millisecond, 16 << 10
	half, ok := raw.(interface{ CloseWrite() error })
	if !ok || half.CloseWrite() != nil || raw.SetReadDeadline(time.Now().Add(patience)) != nil {
		return
	}
	_, _ = io.CopyN(io.Discard, raw, bytesMax)
}

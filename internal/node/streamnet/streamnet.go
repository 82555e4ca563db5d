package streamnet

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/prometheus/client_golang/prometheus"
)

// Config configures a Net. Self, Listener and Resolve are required; other zero fields
// take the defaults given in brackets.
type Config struct {
	Self engine.NodeID
	// Name is the node's name. With TLS it must be the name in the certificate.
	Name string
	// Cluster returns the node's cluster, or the zero UUID while it has none. It is
	// called at each handshake; nil means that the node never has a cluster. Between a
	// node without a cluster and a node of a formed cluster, only connections to the peer
	// service (PlanePeer) are accepted.
	Cluster func() engine.UUID
	// Listener is closed by Net.Close.
	Listener net.Listener
	// Dial connects to an address; nil is TCP.
	Dial    func(ctx context.Context, addr string) (net.Conn, error)
	Resolve engine.Resolver
	// NameOf returns the name that a node's certificate must have, if known. This binds
	// node ids to certificates: without NameOf, a node with a valid certificate can use
	// another node's id. NameOf is used only with TLS.
	NameOf func(engine.NodeID) (string, bool)
	// CheckRelease returns an error for a node whose release is too old. No connection with it is made. It may be nil.
	CheckRelease func(engine.NodeID) error
	// TLS is nil for connections without authentication.
	TLS *TLS
	// MaxConns limits the accepted connections after their handshake (8,192). MaxPending
	// limits the connections whose handshake is still running (256): if there are more,
	// the oldest is dropped.
	MaxConns, MaxPending int
	// HandshakeTimeout limits the duration of a handshake on either side (10 s).
	// IdleTimeout limits how long the accepting side waits for the next byte during the
	// handshake (5 s).
	HandshakeTimeout, IdleTimeout time.Duration
	Logger                        *slog.Logger
	Metrics                       prometheus.Registerer
	// Faults are injected into every connection. nil has no overhead.
	Faults *Faults
}

// acceptQueueMax is how many connections can wait for one listener's Accept.
const acceptQueueMax = 64

// Net implements engine.Streams with a listener and a dial function. This file opens and closes
// the Net, and dials other nodes. accept.go accepts connections, conn.go has the type of a
// connection, and handshake.go has the messages of the handshake. stamps.go adds a Vetter to it.
//
// Invariants, under mu: the field "inbound" is the number of accepted connections in
// "conns". A listener's field "held" is the number of its connections that Accept has not
// returned yet. Once "closed" is true, no listener is added, and a new connection is closed
// at once.
type Net struct {
	c       Config
	metrics *streamMetrics
	quiet   lineLimit
	absent  *absences
	ctx     context.Context // ends at Close
	stop    context.CancelFunc
	running sync.WaitGroup
	sent    atomic.Uint64 // bytes sent
	sweeps  atomic.Uint64 // the audit's clock; it begins at 1
	vetter  atomic.Pointer[Vetter]
	losses  losses

	mu        sync.Mutex
	closed    bool
	listeners map[listenerKey]*peerListener
	conns     map[*streamConn]struct{}
	audited   map[auditKey]*streamConn // those of conns that have an ID
	opened    uint64                   // connections so far
	inbound   int
	pending   map[uint64]net.Conn // connections whose handshake is running, numbered in order of arrival
	oldest    uint64              // no pending connection has a lower number
	newest    uint64
}

type listenerKey struct {
	plane engine.Plane
	group engine.UUID
}

type auditKey struct {
	node engine.NodeID
	id   connID
}

var _ engine.Streams = (*Net)(nil)

// New starts to accept connections.
func New(c Config) (*Net, error) {
	if err := c.check(); err != nil {
		return nil, fmt.Errorf("connections between nodes: %w", err)
	}
	c.fill()
	s := &Net{
		c: c, metrics: newStreamMetrics(), listeners: map[listenerKey]*peerListener{}, audited: map[auditKey]*streamConn{},
		conns: map[*streamConn]struct{}{}, pending: map[uint64]net.Conn{}, absent: newAbsences(&c),
	}
	if err := s.metrics.register(c.Metrics, s); err != nil {
		return nil, fmt.Errorf("connections between nodes: metrics: %w", err)
	}
	s.ctx, s.stop = context.WithCancel(context.Background())
	s.sweeps.Store(1)
	s.losses.times = map[engine.NodeID][]time.Time{}
	audits, _ := s.Listen(engine.PlanePeer, auditGroup) // the first listener cannot fail
	s.running.Go(func() { s.serveAudits(audits) })
	s.running.Go(s.audit)
	s.running.Go(s.accept)
	return s, nil
}

func (c *Config) check() error {
	if err := checkFit(c.Self, c.Name); err != nil {
		return err
	}
	if c.Listener == nil || c.Resolve == nil {
		return errors.New("a listener and a resolver are needed")
	}
	if c.TLS != nil {
		return c.TLS.check(c.Name)
	}
	return nil
}

func (c *Config) fill() {
	if c.Cluster == nil {
		c.Cluster = func() engine.UUID { return engine.UUID{} }
	}
	if c.Dial == nil {
		c.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}
	}
	if c.CheckRelease == nil {
		c.CheckRelease = func(engine.NodeID) error { return nil }
	}
	if c.NameOf == nil {
		c.NameOf = func(engine.NodeID) (string, bool) { return "", false }
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	for p, d := range map[*int]int{&c.MaxConns: 8192, &c.MaxPending: 256} {
		if *p <= 0 {
			*p = d
		}
	}
	for p, d := range map[*time.Duration]time.Duration{&c.HandshakeTimeout: 10 * time.Second, &c.IdleTimeout: 5 * time.Second} {
		if *p <= 0 {
			*p = d
		}
	}
}

// Addr returns the listener's address.
func (s *Net) Addr() net.Addr { return s.c.Listener.Addr() }

// Close stops listening, ends every connection, and waits until all goroutines have
// ended.
func (s *Net) Close() error {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil
	}
	s.closed = true
	s.stop()
	var ends []io.Closer
	for _, l := range s.listeners {
		ends = append(ends, l)
	}
	for _, c := range s.pending {
		ends = append(ends, c)
	}
	for c := range s.conns {
		// Close TCP first: TLS would send a last message, and could wait for a stalled
		// peer.
		ends = append(ends, c.raw, c)
	}
	s.mu.Unlock()
	err := s.c.Listener.Close()
	for _, c := range ends {
		_ = c.Close()
	}
	s.running.Wait()
	s.metrics.unregister(s.c.Metrics)
	return err
}

// Break breaks the connections for which "dead" returns true, so that their users dial again. TCP
// needs many minutes to give up on data for an address that is gone.
func (s *Net) Break(dead func(node engine.NodeID, remote net.Addr) bool) {
	s.mu.Lock()
	conns := slices.Collect(maps.Keys(s.conns))
	s.mu.Unlock()
	for _, c := range conns {
		if dead(c.from, c.raw.RemoteAddr()) {
			_ = c.raw.Close()
		}
	}
}

// Listen implements Streams.
func (s *Net) Listen(plane engine.Plane, group engine.GroupIdentity) (engine.PeerListener, error) {
	if plane < engine.PlaneRaft || plane > engine.PlaneBulk {
		return nil, fmt.Errorf("listen for other nodes: there is no plane %d", plane)
	}
	key := listenerKey{plane, group.ID}
	l := &peerListener{
		net: s, key: key, incarnation: group.Incarnation,
		queue: make(chan *streamConn, acceptQueueMax), closed: make(chan struct{}),
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, net.ErrClosed
	}
	if _, taken := s.listeners[key]; taken {
		return nil, fmt.Errorf("listen for other nodes: %s of group %s has a listener already", plane, group.ID)
	}
	s.listeners[key] = l
	return l, nil
}

// Dial implements Streams. A *RefusedError means that one of the two sides refused the
// connection. Any other error means that the node could not be reached.
func (s *Net) Dial(ctx context.Context, to engine.NodeID, plane engine.Plane, group engine.GroupIdentity) (net.Conn, error) {
	c, err := s.dial(ctx, to, plane, group)
	if err != nil {
		s.absent.dialed(to, "", err)
		s.metrics.dialed.WithLabelValues("failed").Inc()
		return nil, err
	}
	s.absent.dialed(to, c.name, nil)
	s.metrics.dialed.WithLabelValues("connected").Inc()
	return c, nil
}

func (s *Net) dial(ctx context.Context, to engine.NodeID, plane engine.Plane, group engine.GroupIdentity) (*streamConn, error) {
	if s.ctx.Err() != nil {
		return nil, fmt.Errorf("dial node %s: %w", to, net.ErrClosed)
	}
	if to == s.c.Self {
		return nil, fmt.Errorf("dial node %s: that is this node", to)
	}
	if err := checkFit(to, ""); err != nil {
		return nil, err
	}
	if err := s.c.CheckRelease(to); err != nil {
		return nil, &engine.RefusedError{To: to, Code: engine.RefusedVersion, Reason: err.Error()}
	}
	addr, ok := s.c.Resolve(to)
	if !ok {
		return nil, fmt.Errorf("dial node %s: its address is not known now", to)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	raw, err := s.connect(ctx, to, addr, plane != engine.PlaneRaft || group == engine.GroupIdentity{})
	if err != nil {
		return nil, fmt.Errorf("dial node %s at %s: %w", to, addr, err)
	}
	c, err := s.performHandshake(ctx, raw, to, plane, group)
	if err != nil {
		_ = raw.Close()
		var refused *engine.RefusedError
		if errors.As(err, &refused) {
			return nil, err
		}
		return nil, fmt.Errorf("dial node %s at %s: %w", to, addr, err)
	}
	return c, nil
}

// connectTimeout limits the wait for a node's first answer. TCP repeats its request ever more rarely, and
// the node may return at another address, so a new attempt finds it sooner. A raft group's own connections
// are exempt: raft pauses for longer after each failed attempt.
const connectTimeout = 2 * time.Second

// connect opens a connection, without the handshake.
func (s *Net) connect(ctx context.Context, to engine.NodeID, addr string, limited bool) (net.Conn, error) {
	if limited {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, connectTimeout)
		defer cancel()
	}
	if s.c.Faults != nil && s.c.Faults.link(to).waitOpen(ctx) != nil {
		return nil, s.whyEnded(ctx)
	}
	raw, err := s.c.Dial(ctx, addr)
	if err != nil && ctx.Err() != nil {
		err = s.whyEnded(ctx)
	}
	return raw, err
}

func (s *Net) performHandshake(ctx context.Context, raw net.Conn, to engine.NodeID, plane engine.Plane, group engine.GroupIdentity) (*streamConn, error) {
	setTCPOptions(raw)
	_ = raw.SetDeadline(time.Now().Add(s.c.HandshakeTimeout))
	gaveUp := context.AfterFunc(ctx, func() { _ = raw.SetDeadline(time.Unix(1, 0)) })
	c, err := s.exchange(raw, to, plane, group)
	if !gaveUp() {
		return nil, s.whyEnded(ctx)
	}
	if err != nil {
		return nil, err
	}
	if err := raw.SetDeadline(time.Time{}); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, net.ErrClosed
	}
	s.register(c)
	return c, nil
}

// whyEnded tells whether the caller's context or this Net has ended.
func (s *Net) whyEnded(ctx context.Context) error {
	if s.ctx.Err() != nil {
		return net.ErrClosed
	}
	return ctx.Err()
}

func (s *Net) exchange(raw net.Conn, to engine.NodeID, plane engine.Plane, group engine.GroupIdentity) (*streamConn, error) {
	conn, certified := raw, ""
	if s.c.TLS != nil {
		over := tls.Client(&meter{Conn: raw}, s.c.TLS.client(raw.RemoteAddr()))
		if err := over.Handshake(); err != nil {
			return nil, fmt.Errorf("TLS: %w", err)
		}
		name, no := certifiedName(over)
		if want, known := s.c.NameOf(to); no == nil && known && want != name {
			no = refuse(engine.RefusedIdentity, "the other side has the certificate of node %q, expected %q", name, want)
		}
		if no != nil {
			return nil, &engine.RefusedError{To: to, Code: no.code, Reason: no.reason()}
		}
		conn, certified = over, name
	}
	mine := hello{
		plane: plane, cluster: s.c.Cluster(), group: group.ID, incarnation: group.Incarnation,
		from: s.c.Self, to: to, name: s.c.Name,
	}
	if v := s.vetter.Load(); v != nil && ((*v).Active() || to == s.c.Self) {
		mine.stamped, mine.stamp = true, s.stampFor(to)
	}
	if _, err := conn.Write(mine.encode(frameHello)); err != nil {
		return nil, fmt.Errorf("send the handshake: %w", err)
	}
	theirs, err := readAnswer(conn, to)
	if err != nil {
		return nil, err
	}
	no := mine.contradicts(theirs, certified)
	if no == nil && mine.stamped {
		no = s.checkStamp(theirs, raw)
	}
	if no != nil {
		return nil, &engine.RefusedError{To: to, Code: no.code, Reason: no.reason()}
	}
	return s.newConn(conn, raw, theirs, false), nil
}

// readAnswer reads the other side's welcome or refusal.
func readAnswer(conn net.Conn, to engine.NodeID) (hello, error) {
	f, err := readFrame(conn)
	if err != nil {
		return hello{}, err
	}
	switch {
	case f.kind == frameRefusal:
		no, err := decodeRefusal(f.body)
		if err != nil {
			return hello{}, err
		}
		return hello{}, &engine.RefusedError{To: to, Code: no.code, Reason: no.reason()}
	case !f.isKnown() || f.kind != frameWelcome:
		return hello{}, fmt.Errorf("%w: an answer of kind %d, version %d", errDamaged, f.kind, f.version)
	}
	return decodeHello(f)
}

// contradicts returns a refusal if the welcome w does not fit the hello h.
func (h hello) contradicts(w hello, certified string) *refusal {
	switch {
	case w.from != h.to:
		return refuse(engine.RefusedNode, "node %s (%q) answered", w.from, w.name)
	case w.to != h.from || w.plane != h.plane || w.group != h.group || w.incarnation != h.incarnation:
		return refuse(engine.RefusedMalformed, "the answer is for another connection")
	case certified != "" && w.name != certified:
		return refuse(engine.RefusedIdentity, "it says it is %q and its certificate that it is %q", w.name, certified)
	}
	return sameCluster(h.plane, h.cluster, w.cluster)
}

package streamnet

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/finetimer"
)

// Direction is a direction of traffic between this node and another.
type Direction uint8

// Directions.
const (
	// FromNode is traffic from the other node.
	FromNode Direction = 1 << iota
	// ToNode is traffic to the other node.
	ToNode
	BothWays = FromNode | ToNode
)

// Faults injects faults into this node's connections to other nodes, below all engines.
// A cut link reports no error: bytes and new connections wait, as in TCP, and continue
// after Heal. The other side notices only after Heal that a connection was closed. Use
// NewFaults; the zero value does not work. Faults is safe for concurrent use.
type Faults struct {
	mu    sync.Mutex
	links map[engine.NodeID]*faultLink
}

// NewFaults returns Faults without any fault.
func NewFaults() *Faults { return &Faults{links: map[engine.NodeID]*faultLink{}} }

// LinkFault is the state of the link with another node; the zero value has no fault.
type LinkFault struct {
	// Cut is the direction that is blocked.
	Cut Direction
	// Delay, plus a random part of Jitter, is added to the arrival of bytes. Their
	// order is kept.
	Delay, Jitter time.Duration
	// Loss is the share, 0 to 1, of arriving packets that are lost at first. As in TCP, a
	// lost packet arrives one round trip after the next packet that gets through, or after a
	// round trip and 200 ms if that is sooner. All later bytes wait for it.
	Loss float64
	// Rate limits the bytes that arrive on each connection in a second; 0 is no limit.
	Rate int
}

// Set replaces the state of the link with a node.
func (f *Faults) Set(node engine.NodeID, now LinkFault) {
	f.link(node).change(func(s *faultState) { s.LinkFault = now })
}

// Cut blocks traffic in a direction. Directions that are already blocked stay blocked.
func (f *Faults) Cut(node engine.NodeID, d Direction) {
	f.link(node).change(func(s *faultState) { s.Cut |= d })
}

// Heal removes the cuts and keeps the delays.
func (f *Faults) Heal(node engine.NodeID) {
	f.link(node).change(func(s *faultState) { s.Cut = 0 })
}

// Delay delays everything that arrives from a node by the given time, plus a random part of
// the jitter. The order is kept. Traffic to the node is not delayed: for both directions,
// call Delay on both nodes.
func (f *Faults) Delay(node engine.NodeID, d, jitter time.Duration) {
	f.link(node).change(func(s *faultState) { s.Delay, s.Jitter = max(d, 0), max(jitter, 0) })
}

// Forget cuts the connections with a node that are open now, as a firewall does that has lost its table.
// Later ones work.
func (f *Faults) Forget(node engine.NodeID) {
	l := f.link(node)
	l.change(func(s *faultState) { s.forgotten = l.opened.Load() })
}

// LimitPackets makes the packets to a node vanish if they have more bytes of data, as behind a tunnel with a wrong
// MTU. A longer write waits, with all behind it, until the limit is raised. Zero is no limit.
func (f *Faults) LimitPackets(node engine.NodeID, bytes int) {
	f.link(node).change(func(s *faultState) { s.packetBytesMax = bytes })
}

// Dial opens a connection that is not one of a Net, such as a client's, and gives it the faults of the link with
// a node. It waits while that link is cut.
func (f *Faults) Dial(ctx context.Context, node engine.NodeID, dial func(context.Context) (net.Conn, error)) (net.Conn, error) {
	l := f.link(node)
	if err := l.waitOpen(ctx); err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	c, err := dial(ctx)
	if err != nil {
		return nil, err
	}
	return newFaultConn(c, l), nil
}

// Clear ends all faults.
func (f *Faults) Clear() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, l := range f.links {
		l.change(func(s *faultState) { *s = faultState{} })
	}
}

func (f *Faults) link(node engine.NodeID) *faultLink {
	f.mu.Lock()
	defer f.mu.Unlock()
	l := f.links[node]
	if l == nil {
		l = &faultLink{}
		l.state.Store(&faultState{changed: make(chan struct{})})
		f.links[node] = l
	}
	return l
}

// faultLink is the current state of the link with another node.
type faultLink struct {
	mu     sync.Mutex
	state  atomic.Pointer[faultState]
	opened atomic.Uint64 // connections so far
}

// faultState is immutable. Its channel "changed" is closed when a newer state exists.
type faultState struct {
	LinkFault
	forgotten      uint64 // the connections up to this number are cut
	packetBytesMax int
	changed        chan struct{}
}

func (l *faultLink) change(edit func(*faultState)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	old := l.state.Load()
	next := *old
	edit(&next)
	next.changed = make(chan struct{})
	l.state.Store(&next)
	close(old.changed)
}

// slowsArrivals reports whether arriving bytes are delayed or blocked.
func (s *faultState) slowsArrivals() bool {
	return s.Cut&FromNode != 0 || s.Delay > 0 || s.Jitter > 0 || s.Loss > 0 || s.Rate > 0
}

// waitOpen waits until the link is open in both directions, so that a handshake can
// pass.
func (l *faultLink) waitOpen(ctx context.Context) error {
	for {
		s := l.state.Load()
		if s.Cut == 0 {
			return nil
		}
		select {
		case <-s.changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// faultConn is a connection with Faults. Until arriving bytes are first delayed or blocked, Read
// reads from the connection itself. From then on a goroutine (pump) reads from the connection into
// a bounded queue, and Read takes bytes from the queue when they are due.
type faultConn struct {
	net.Conn
	link    *faultLink
	number  uint64        // among the link's connections
	done    chan struct{} // closed by Close
	closing sync.Once
	// turn works as a lock that the running Read holds. It is a channel, because the clock
	// of a synctest bubble stands still while a goroutine waits for a mutex.
	turn chan struct{}

	mu      sync.Mutex
	late    *lateQueue // nil until the first fault; set only by the Read that holds the lock "turn"
	readBy  *alarm
	writeBy *alarm
}

func newFaultConn(c net.Conn, l *faultLink) *faultConn {
	return &faultConn{
		Conn: c, link: l, number: l.opened.Add(1), done: make(chan struct{}), turn: make(chan struct{}, 1),
		readBy: newAlarm(), writeBy: newAlarm(),
	}
}

// state returns the link's state as it is for this connection.
func (c *faultConn) state() *faultState {
	s := c.link.state.Load()
	if c.number > s.forgotten {
		return s
	}
	cut := *s
	cut.Cut = BothWays
	return &cut
}

func (c *faultConn) Read(p []byte) (int, error) {
	c.turn <- struct{}{}
	defer func() { <-c.turn }()
	if c.late == nil {
		if !c.state().slowsArrivals() {
			n, err := c.Conn.Read(p)
			if isLocal(err) || !c.state().slowsArrivals() {
				return n, err
			}
			// The fault began while these bytes were arriving.
			c.startLate(p[:n], err)
		} else {
			c.startLate(nil, nil)
		}
	}
	return c.readLate(p)
}

// isLocal reports whether an error was caused on this side.
func isLocal(err error) bool {
	return errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, net.ErrClosed)
}

// startLate starts reading ahead. From then on faultConn handles read deadlines itself.
func (c *faultConn) startLate(first []byte, end error) {
	q := &lateQueue{arrived: make(chan struct{}, 1), taken: make(chan struct{}, 1)}
	c.mu.Lock()
	c.late = q
	_ = c.Conn.SetReadDeadline(time.Time{})
	c.mu.Unlock()
	if len(first) > 0 {
		q.put(first, c.state().LinkFault)
	}
	if end != nil {
		q.finish(end, c.state().LinkFault)
		return
	}
	go c.pump(q)
}

// pump reads ahead until the connection ends. Close ends it.
func (c *faultConn) pump(q *lateQueue) {
	buf := make([]byte, 32<<10)
	for {
		n, err := c.Conn.Read(buf)
		for n > 0 && !q.hasRoom() {
			select {
			case <-q.taken:
			case <-c.done:
				return
			}
		}
		if n > 0 {
			q.put(buf[:n], c.state().LinkFault)
		}
		if err != nil {
			q.finish(err, c.state().LinkFault)
			return
		}
	}
}

func (c *faultConn) readLate(p []byte) (int, error) {
	for {
		select {
		case <-c.done:
			return 0, c.failed("read", net.ErrClosed)
		case <-c.readBy.passed():
			return 0, c.failed("read", os.ErrDeadlineExceeded)
		default:
		}
		s := c.state()
		var wait time.Duration
		if s.Cut&FromNode == 0 {
			n, dueIn, err := c.late.take(p)
			if n > 0 || err != nil || len(p) == 0 {
				return n, err
			}
			wait = dueIn
		}
		c.awaitLate(s, wait)
	}
}

// awaitLate waits until bytes are due or the link's state changes.
func (c *faultConn) awaitLate(s *faultState, dueIn time.Duration) {
	var due <-chan time.Time
	if dueIn > 0 {
		t := finetimer.New(dueIn)
		defer t.Stop()
		due = t.C
	}
	select {
	case <-s.changed:
	case <-due:
	case <-c.late.arrived:
	case <-c.readBy.passed():
	case <-c.done:
	}
}

// Write waits while the link to the node is cut, like a write to a full send buffer.
func (c *faultConn) Write(p []byte) (int, error) {
	for {
		s := c.state()
		if s.Cut&ToNode == 0 && (s.packetBytesMax <= 0 || len(p) <= s.packetBytesMax) {
			return c.Conn.Write(p)
		}
		select {
		case <-s.changed:
		case <-c.writeBy.passed():
			return 0, c.failed("write", os.ErrDeadlineExceeded)
		case <-c.done:
			return 0, c.failed("write", net.ErrClosed)
		}
	}
}

func (c *faultConn) failed(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

func (c *faultConn) Close() error {
	c.closing.Do(func() { close(c.done) })
	c.readBy.set(time.Time{})
	c.writeBy.set(time.Time{})
	return c.Conn.Close()
}

func (c *faultConn) SetDeadline(t time.Time) error {
	if err := c.SetReadDeadline(t); err != nil {
		return err
	}
	return c.SetWriteDeadline(t)
}

func (c *faultConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readBy.set(t)
	if c.late != nil {
		return nil
	}
	return c.Conn.SetReadDeadline(t)
}

func (c *faultConn) SetWriteDeadline(t time.Time) error {
	c.writeBy.set(t)
	return c.Conn.SetWriteDeadline(t)
}

// alarm is a deadline that select can wait for.
type alarm struct {
	mu      sync.Mutex
	timer   *time.Timer
	setting uint64 // number of the current setting; timers of earlier settings do nothing
	ring    chan struct{}
	rung    bool // the channel "ring" is closed
}

func newAlarm() *alarm { return &alarm{ring: make(chan struct{})} }

// passed returns a channel that is closed when the deadline has passed. If the deadline is
// changed before that, the new deadline closes the channel.
func (a *alarm) passed() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.ring
}

// set changes the deadline. Zero means none.
func (a *alarm) set(t time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.timer != nil {
		a.timer.Stop()
		a.timer = nil
	}
	a.setting++
	left := time.Until(t)
	if !t.IsZero() && left <= 0 {
		a.sound()
		return
	}
	if a.rung {
		a.ring, a.rung = make(chan struct{}), false
	}
	if !t.IsZero() {
		mine := a.setting
		a.timer = time.AfterFunc(left, func() {
			a.mu.Lock()
			defer a.mu.Unlock()
			if mine == a.setting {
				a.sound()
			}
		})
	}
}

// sound closes the channel "ring". The caller holds mu.
func (a *alarm) sound() {
	if !a.rung {
		a.rung = true
		close(a.ring)
	}
}

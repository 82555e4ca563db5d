package discovery

import (
	"context"
	"io"
	"log"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus"
)

// streamsMax limits incoming TCP connections. Each may stay idle for
// Timing.StreamTimeout before memberlist closes it.
const streamsMax = 256

// transport is memberlist's UDP and TCP transport with four additions: encryption (seal.go), checks of
// messages (screen.go), a limit on open connections, and dials that are cancelled when the pool closes.
type transport struct {
	Sockets
	ring       atomic.Pointer[keyring]
	logger     *log.Logger
	packets    chan *memberlist.Packet
	streams    chan net.Conn
	slots      chan struct{} // one element for each open connection
	refused    prometheus.Counter
	cut        func(addr string) streamnet.Direction // see Config.Cut
	delay      func(addr string) time.Duration       // see Config.Delay
	stopping   context.Context
	stop       context.CancelFunc
	closed     chan struct{}
	once       sync.Once
	forwarding sync.WaitGroup
}

// newTransport takes over the sockets.
func newTransport(s Sockets, ring *keyring, logger *log.Logger, refused prometheus.Counter) *transport {
	t := &transport{
		Sockets: s, logger: logger, packets: make(chan *memberlist.Packet), streams: make(chan net.Conn),
		slots: make(chan struct{}, streamsMax), closed: make(chan struct{}), refused: refused,
	}
	t.ring.Store(ring)
	t.stopping, t.stop = context.WithCancel(context.Background())
	t.forwarding.Go(t.forwardLoop)
	t.forwarding.Go(t.packetLoop)
	return t
}

// forwardLoop passes accepted connections to memberlist while there are free slots. During
// Shutdown, forwardLoop and packetLoop still receive but drop everything. Otherwise
// memberlist's goroutines would block, and could not end.
func (t *transport) forwardLoop() {
	for t.stopping.Err() == nil {
		select {
		case <-t.stopping.Done():
		case c := <-t.Sockets.StreamCh():
			t.forward(c)
		}
	}
	for {
		select {
		case <-t.closed:
			return
		case c := <-t.Sockets.StreamCh():
			_ = c.Close()
		}
	}
}

// packetLoop decrypts and screens packets.
func (t *transport) packetLoop() {
	for {
		select {
		case <-t.closed:
			return
		case p := <-t.Sockets.PacketCh():
			if t.stopping.Err() != nil {
				continue
			}
			msg, err := t.ring.Load().openPacket(p.Buf)
			if err == nil {
				err = screenPacket(msg)
			}
			if err != nil {
				t.refuse(p.From, err)
				continue
			}
			p.Buf = msg
			select {
			case t.packets <- p:
			case <-t.stopping.Done():
			}
		}
	}
}

// refuse logs an unreadable message. The line passes through logFilter, which counts it.
func (t *transport) refuse(from net.Addr, why error) {
	t.logger.Printf("[WARN] a message from %s is refused: %v", from, why)
}

func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

func (t *transport) forward(c net.Conn) {
	select {
	case t.slots <- struct{}{}:
	default:
		t.refused.Inc()
		_ = c.Close()
		return
	}
	secure := &sealedConn{Conn: c, ring: t.ring.Load(), refused: func(err error) { t.refuse(c.RemoteAddr(), err) }}
	s := &stream{Conn: secure, slots: t.slots}
	select {
	case t.streams <- s:
	case <-t.stopping.Done():
		_ = s.Close()
	}
}

func (t *transport) StreamCh() <-chan net.Conn { return t.streams }

func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.WriteToAddress(b, memberlist.Address{Addr: addr})
}

// WriteToAddress sends the packet once for each gossip key, encrypted with that key. It
// drops packets to a cut-off address without an error, as a network would.
func (t *transport) WriteToAddress(b []byte, a memberlist.Address) (at time.Time, err error) {
	if t.cut != nil && t.cut(a.Addr)&streamnet.ToNode != 0 {
		return time.Now(), nil
	}
	if d := t.delayTo(a.Addr); d > 0 {
		b = slices.Clone(b)
		time.AfterFunc(d, func() { _, _ = t.send(b, a.Addr) }) // after Shutdown it fails, and the packet is lost
		return time.Now(), nil
	}
	return t.send(b, a.Addr)
}

func (t *transport) send(b []byte, addr string) (at time.Time, err error) {
	packets, err := t.ring.Load().packets(b)
	for i := 0; i < len(packets) && err == nil; i++ {
		at, err = t.Sockets.WriteTo(packets[i], addr)
	}
	return at, err
}

func (t *transport) delayTo(addr string) time.Duration {
	if t.delay == nil {
		return 0
	}
	return t.delay(addr)
}

func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (t *transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(t.stopping, timeout)
	defer cancel()
	if t.cut != nil && t.cut(a.Addr) != 0 {
		<-ctx.Done() // one direction is cut, so the TCP handshake cannot complete
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: ctx.Err()}
	}
	// A stream has one request and its answer. With the handshake, that makes two round trips.
	if d := t.delayTo(a.Addr); d > 0 && !notify.Sleep(ctx, 4*d) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: ctx.Err()}
	}
	ring := t.ring.Load()
	key := &ring.keys[0]
	if len(ring.keys) > 1 {
		var err error
		if key, err = t.commonKey(ctx, a.Addr, ring); err != nil {
			return nil, err
		}
	}
	return t.dial(ctx, a.Addr, ring, key)
}

func (t *transport) dial(ctx context.Context, addr string, ring *keyring, key *gossipKey) (net.Conn, error) {
	c, err := t.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	if err := memberlist.AddLabelHeaderToStream(c, ring.label); err != nil {
		_ = c.Close()
		return nil, err
	}
	return &sealedConn{Conn: c, ring: ring, key: key}, nil
}

// commonKey returns the first key with which the node at addr answers a ping. If there is none,
// commonKey returns our first key: the caller's connection then fails with the other node's reason.
// If the node cannot be reached, commonKey returns an error.
func (t *transport) commonKey(ctx context.Context, addr string, ring *keyring) (*gossipKey, error) {
	ping := []byte{typePing, 0x81, 0xa5, 'S', 'e', 'q', 'N', 'o', 1} // {SeqNo: 1} in msgpack
	for i := range ring.keys {
		c, err := t.dial(ctx, addr, ring, &ring.keys[i])
		if err != nil {
			return nil, err
		}
		answer := []byte{typeError}
		unwatch := context.AfterFunc(ctx, func() { _ = c.Close() }) // ends Write and ReadFull
		if _, err = c.Write(ping); err == nil {
			_, _ = io.ReadFull(c, answer)
		}
		unwatch()
		_ = c.Close()
		if answer[0] == typeAck {
			return &ring.keys[i], nil
		}
	}
	return &ring.keys[0], nil
}

// Shutdown closes the sockets and waits for their goroutines.
func (t *transport) Shutdown() error {
	t.stop()
	err := t.Sockets.Shutdown()
	t.once.Do(func() { close(t.closed) })
	t.forwarding.Wait()
	return err
}

// stream frees its slot when it is closed.
type stream struct {
	net.Conn
	slots chan struct{}
	once  sync.Once
}

func (s *stream) Close() error {
	s.once.Do(func() { <-s.slots })
	return s.Conn.Close()
}

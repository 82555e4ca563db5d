package world

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/hashicorp/memberlist"
)

// Dialer returns the function with which a client on a host connects.
func (w *World) Dialer(host string) func(ctx context.Context, network, addr string) (net.Conn, error) {
	dial := w.Net.Dialer(host)
	return func(ctx context.Context, _, addr string) (net.Conn, error) { return dial(ctx, addr) }
}

// sockets are the network as one process has it.
type sockets struct {
	c      *Computer
	closed atomic.Bool
}

func newSockets(c *Computer) *sockets { return &sockets{c: c} }

func (s *sockets) listen(addr string) (net.Listener, error) {
	if s.closed.Load() {
		return nil, net.ErrClosed
	}
	return s.c.w.Net.Listen(addr)
}

func (s *sockets) dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := s.c.w.Net.Dialer(s.c.Host)(ctx, addr)
	if err == nil && s.closed.Load() {
		_ = c.Close()
		return nil, net.ErrClosed
	}
	return c, err
}

func (s *sockets) close(bool) {
	s.closed.Store(true)
	s.c.w.Net.Crash(s.c.Host)
}

// gossip is discovery.Config.Listen.
func (s *sockets) gossip(at netip.AddrPort) (discovery.Sockets, error) {
	l, err := s.listen(at.String())
	if err != nil {
		return nil, err
	}
	p, err := s.c.w.Net.Packet(at.String())
	if err != nil {
		_ = l.Close()
		return nil, err
	}
	g := &gossipSockets{sockets: s, at: at, listener: l, packet: p, packets: make(chan *memberlist.Packet), streams: make(chan net.Conn)}
	g.receiving.Go(g.accept)
	g.receiving.Go(g.read)
	return g, nil
}

// gossipSockets are discovery.Sockets in the simulated network.
type gossipSockets struct {
	*sockets
	at        netip.AddrPort
	listener  net.Listener
	packet    net.PacketConn
	packets   chan *memberlist.Packet
	streams   chan net.Conn
	receiving sync.WaitGroup
}

func (g *gossipSockets) accept() {
	for {
		c, err := g.listener.Accept()
		if err != nil {
			return
		}
		g.streams <- c
	}
}

func (g *gossipSockets) read() {
	buf := make([]byte, 64<<10)
	for {
		n, from, err := g.packet.ReadFrom(buf)
		if err != nil {
			return
		}
		g.packets <- &memberlist.Packet{Buf: append([]byte(nil), buf[:n]...), From: from, Timestamp: time.Now()}
	}
}

func (g *gossipSockets) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return g.at.Addr().AsSlice(), int(g.at.Port()), nil
}

func (g *gossipSockets) WriteTo(b []byte, addr string) (time.Time, error) {
	_, err := g.packet.WriteTo(b, memnet.Addr(addr))
	return time.Now(), err
}

func (g *gossipSockets) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return g.dial(ctx, addr)
}

func (g *gossipSockets) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return g.dial(ctx, addr)
}

func (g *gossipSockets) PacketCh() <-chan *memberlist.Packet { return g.packets }
func (g *gossipSockets) StreamCh() <-chan net.Conn           { return g.streams }

func (g *gossipSockets) Shutdown() error {
	_, _ = g.listener.Close(), g.packet.Close()
	g.receiving.Wait()
	return nil
}

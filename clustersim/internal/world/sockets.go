package world

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/hashicorp/memberlist"
)

// The ports between nodes.
const (
	GossipPort = "7946"
	PeerPort   = "7950"
)

// keepAlive is what streamnet sets on real sockets. All others have Go's usual settings.
var keepAlive = map[string]net.KeepAliveConfig{PeerPort: {Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3}}

// Dialer returns the function with which a client on a host connects.
func (w *World) Dialer(host string) func(ctx context.Context, network, addr string) (net.Conn, error) {
	p := w.Net.Start(host, nil)
	return func(ctx context.Context, _, addr string) (net.Conn, error) { return p.Dial(ctx, addr) }
}

// sockets are the network as one process has it. A computer that has lost its power is silent
// until its next process starts.
type sockets struct {
	*memnet.Process
	c *Computer
}

func newSockets(c *Computer) *sockets { return &sockets{c.w.Net.Start(c.Host, keepAlive), c} }

func (s *sockets) close(powerCut bool) {
	if powerCut {
		s.PowerCut()
	} else {
		s.Kill()
	}
}

// gossip is discovery.Config.Listen.
func (s *sockets) gossip(at netip.AddrPort) (discovery.Sockets, error) {
	l, err := s.Listen(at.String())
	if err != nil {
		return nil, err
	}
	p, err := s.Packet(at.String())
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

func (g *gossipSockets) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return g.Dial(ctx, addr)
}

func (g *gossipSockets) PacketCh() <-chan *memberlist.Packet { return g.packets }
func (g *gossipSockets) StreamCh() <-chan net.Conn           { return g.streams }

func (g *gossipSockets) Shutdown() error {
	_, _ = g.listener.Close(), g.packet.Close()
	g.receiving.Wait()
	return nil
}

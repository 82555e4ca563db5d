package memnet

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// Process has the sockets of one process. They end with it, and its end leaves the other sockets of
// its host alone. Its connections have TCP's timers (timers.go).
type Process struct {
	net       *Network
	host      string
	keepAlive map[string]net.KeepAliveConfig
	ended     atomic.Bool // set with net.mu held
}

// Start returns a new process. Its host has power from now on. keepAlive has the ports whose
// connections do not have Go's usual keep-alive.
func (n *Network) Start(host string, keepAlive map[string]net.KeepAliveConfig) *Process {
	n.change(func() { delete(n.off, host) })
	return &Process{net: n, host: host, keepAlive: keepAlive}
}

// hasEnded is false for nil, which owns the sockets that were opened without a process.
func (p *Process) hasEnded() bool { return p != nil && p.ended.Load() }

// Listen is like Network.Listen.
func (p *Process) Listen(addr string) (net.Listener, error) { return p.net.listen(p, addr) }

// Packet is like Network.Packet.
func (p *Process) Packet(addr string) (net.PacketConn, error) { return p.net.packet(p, addr) }

// Dial is like the result of Network.Dialer, but gives up as TCP does.
func (p *Process) Dial(ctx context.Context, addr string) (net.Conn, error) {
	limited, cancel := context.WithTimeout(ctx, dialFor)
	defer cancel()
	c, err := p.net.dial(limited, p, p.host, addr)
	if errors.Is(err, context.DeadlineExceeded) && !hasPassed(ctx.Deadline()) {
		err = syscall.ETIMEDOUT
	}
	if err != nil {
		return nil, opError("dial", addr, err)
	}
	return c, nil
}

func hasPassed(deadline time.Time, set bool) bool { return set && !time.Now().Before(deadline) }

// Kill ends the process, and its host closes its sockets. The peers get what was sent. As on Linux,
// they then get a reset if the process has left bytes unread. Otherwise they read EOF, and are
// reset when they write.
func (p *Process) Kill() {
	p.net.change(func() {
		for _, s := range p.end() {
			if s.in.queued() > 0 {
				s.out.finish(net.ErrClosed, syscall.ECONNRESET)
			}
			s.shut()
		}
	})
}

// PowerCut ends the process, and silences its host until the next Start. The peers hear nothing:
// their connections and dials hang.
func (p *Process) PowerCut() {
	p.net.change(func() {
		if !p.hasEnded() {
			p.net.off[p.host] = true
		}
		for _, s := range p.end() {
			s.forget(net.ErrClosed)
			s.shut()
		}
	})
}

// end closes the listeners and packet sockets, and returns the connections. The caller holds
// net.mu.
func (p *Process) end() (open []*stream) {
	p.ended.Store(true)
	for _, l := range p.net.listeners {
		if l.owner == p {
			l.shut()
		}
	}
	for _, c := range p.net.sockets {
		if c.owner == p {
			c.shut()
		}
	}
	for s := range p.net.streams {
		if s.owner == p {
			open = append(open, s)
		}
	}
	return open
}

// Socket is an open socket. Only a connection has Remote.
type Socket struct {
	Local, Remote string
	// Queued is how many bytes the other end has written that this one has not read.
	Queued int
}

func (s Socket) String() string {
	if s.Remote == "" {
		return s.Local
	}
	return fmt.Sprintf("%s to %s", s.Local, s.Remote)
}

// Sockets returns the sockets that the process has not closed.
func (p *Process) Sockets() []Socket {
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	var open []Socket
	for addr, l := range p.net.listeners {
		if l.owner == p {
			open = append(open, Socket{Local: addr})
		}
	}
	for addr, c := range p.net.sockets {
		if c.owner == p {
			open = append(open, Socket{Local: addr})
		}
	}
	for s := range p.net.streams {
		if s.owner == p {
			open = append(open, Socket{string(s.local), string(s.remote), s.in.queued()})
		}
	}
	slices.SortFunc(open, func(a, b Socket) int { return strings.Compare(a.String(), b.String()) })
	return open
}

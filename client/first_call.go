package client

import (
	"context"
	"net"
	"sync/atomic"
)

// A new client's first command takes five round trips: TCP, TLS, the upgrade, OpenSession and the command. For that,
// both connections to the node are made together, and the node may forward the command.

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// earlyDialer makes a node's HTTP/2 connections. It can make the first before a request needs it.
type earlyDialer struct {
	dial    dialFunc
	isUsed  atomic.Bool
	pending atomic.Pointer[chan net.Conn] // closed once there is no connection to take
}

// start connects in the background, unless the dialer has been used. The result closes a connection that nobody has taken.
func (d *earlyDialer) start(ctx context.Context, addr string) (stop func()) {
	if d.isUsed.Swap(true) {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	ready := make(chan net.Conn)
	d.pending.Store(&ready)
	go func() {
		defer close(ready)
		conn, err := d.dial(ctx, "tcp", addr)
		if err != nil {
			return // the stream's attempt explains it
		}
		select {
		case ready <- conn:
		case <-ctx.Done():
			conn.Close()
		}
	}()
	return cancel
}

// take returns the early connection, or else a new one.
func (d *earlyDialer) take(ctx context.Context, network, addr string) (net.Conn, error) {
	d.isUsed.Store(true)
	if ready := d.pending.Swap(nil); ready != nil {
		select {
		case conn, ok := <-*ready:
			if ok {
				return conn, nil
			}
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return d.dial(ctx, network, addr)
}

// prepare does what must precede a command. If that is the group's first, it returns the address of the node that has
// opened the session. That node has just reached the leader, and a redirect would cost a round trip or a new connection.
func (s *Session) prepare(ctx context.Context, hasKey bool) (forwarder string, _ *Error) {
	c, isNew := s.g.c, !s.registered.Load()
	if isNew && hasKey && !c.keys.confirmed.Load() {
		asking, cancel := context.WithCancel(ctx)
		defer cancel()
		go func() { _ = c.keys.ask(asking, c, 0) }() // require waits for it, and repeats it after an error
	}
	if e := s.register(ctx); e != nil {
		return "", e
	}
	if hasKey { // before the command takes a number, which would leave a gap in an ordered session
		if e := c.keys.require(ctx, c); e != nil {
			return "", e
		}
	}
	// In an ordered session, later commands could overtake a forwarded one.
	if isNew && !s.ordered && !s.g.hadSession.Swap(true) && s.g.leaderAddr() == "" {
		return s.openedBy, nil
	}
	return "", nil
}

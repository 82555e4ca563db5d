package server

import (
	"context"
	"net"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

// cappedListener closes connections over the limit at once. If they had to wait to be
// accepted, the server would seem to hang. When ctx ends, it closes all connections. It does
// so below TLS and gRPC, which would each wait for a silent client.
type cappedListener struct {
	net.Listener
	ctx     context.Context
	room    chan struct{} // one element for each open connection
	refused prometheus.Counter
}

func newCappedListener(ctx context.Context, l net.Listener, most int, refused prometheus.Counter) *cappedListener {
	return &cappedListener{Listener: l, ctx: ctx, room: make(chan struct{}, most), refused: refused}
}

func (l *cappedListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		select {
		case l.room <- struct{}{}:
			unhook := context.AfterFunc(l.ctx, func() { c.Close() })
			return &cappedConn{Conn: c, release: sync.OnceFunc(func() { unhook(); <-l.room })}, nil
		default:
			l.refused.Inc()
			c.Close()
		}
	}
}

type cappedConn struct {
	net.Conn
	release func()
}

func (c *cappedConn) Close() error {
	err := c.Conn.Close()
	c.release()
	return err
}

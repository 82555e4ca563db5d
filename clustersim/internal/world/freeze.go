package world

import (
	"context"
	"net"
	"sync"

	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

// Freeze makes the computer look to all others as if its process were paused, until the result is called. Its connections
// stay open and new ones are accepted, but no data passes. Unlike after a cut, TCP's timers end none of them.
// Go cannot stop goroutines, so the process itself still sees time pass.
func (c *Computer) Freeze() (thaw func()) {
	thawed := make(chan struct{})
	c.thawed.Store(&thawed)
	undo := c.w.Net.Inject(memnet.Fault{From: []string{c.Host}, Quality: memnet.Quality{MTU: 1}})
	return sync.OnceFunc(func() { undo(); close(thawed) })
}

func (c *Computer) awaitThaw() {
	if thawed := c.thawed.Load(); thawed != nil {
		<-*thawed
	}
}

// freezable is a connection that a frozen process cannot close, since its peer would notice that.
type freezable struct {
	halfCloser
	c *Computer
}

type halfCloser interface {
	net.Conn
	CloseWrite() error
}

func (c *Computer) freezable(conn net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	return &freezable{conn.(halfCloser), c}, nil
}

func (f *freezable) Close() error {
	f.c.awaitThaw()
	return f.halfCloser.Close()
}

// Dial implements member.Config.Dial.
func (s *sockets) Dial(ctx context.Context, addr string) (net.Conn, error) {
	s.c.awaitThaw()
	return s.c.freezable(s.Process.Dial(ctx, addr))
}

// Listen implements agent.Simulated.Listen.
func (s *sockets) Listen(addr string) (net.Listener, error) {
	l, err := s.Process.Listen(addr)
	if err != nil {
		return nil, err
	}
	return &freezableListener{l, s.c}, nil
}

type freezableListener struct {
	net.Listener
	c *Computer
}

func (l *freezableListener) Accept() (net.Conn, error) { return l.c.freezable(l.Listener.Accept()) }

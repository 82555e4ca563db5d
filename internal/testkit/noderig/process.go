package noderig

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/lab/inprocess"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/server"
)

// A Process is a node with its client port, which can be killed together.
type Process struct {
	*inprocess.Member

	port     *server.Server
	listener trackedListener
}

// Launch starts a node whose client port serves front(node). The port is at conf.ClientAddr if that is set and free.
// The caller must kill the process before the test ends.
func (c *Cluster) Launch(conf framework.NodeConfig, faults *streamnet.Faults, front func(*framework.Node) service.Service) (*Process, error) {
	l, err := c.listenAgain(conf.Name, conf.ClientAddr)
	if err != nil {
		return nil, err
	}
	conf.ClientAddr = l.Addr().String()
	p := &Process{listener: trackedListener{l, new(Conns)}}
	if p.Member, err = c.Start(context.Background(), conf, faults); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	if p.port, err = server.New(server.Config{Service: front(p.Node), Logger: conf.Logger}); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	go func() { _ = p.port.Serve(p.listener) }()
	return p, nil
}

func (c *Cluster) listenAgain(name, addr string) (net.Listener, error) {
	if addr == "" {
		return c.Listen(name)
	}
	if c.net != nil {
		return c.net.Listen(addr)
	}
	if l, err := net.Listen("tcp", addr); err == nil {
		return l, nil
	}
	return c.Listen(name) // another program has taken the port; clients discover the new one
}

// Kill closes all sockets first, so the node hands nothing over and answers no request in flight. Its files keep all
// that it has written.
func (p *Process) Kill() {
	// Errors say only that the end was abrupt.
	_ = p.listener.Close()
	p.listener.conns.Sever()
	_ = p.Streams.Close()
	now, cancel := context.WithCancel(context.Background())
	cancel()
	_ = p.port.Close(now)
	_ = p.Close(now)
}

type trackedListener struct {
	net.Listener
	conns *Conns
}

func (l trackedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.conns.Add(conn)
}

// Conns is a set of open connections that can be closed at once. The zero value is empty. It is safe for concurrent use.
type Conns struct {
	mu      sync.Mutex
	open    map[*trackedConn]bool
	severed bool
}

// Add returns the connection to use in place of conn. Between Sever and Admit it closes conn instead.
func (s *Conns) Add(conn net.Conn) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.severed {
		return nil, errors.Join(net.ErrClosed, conn.Close())
	}
	if s.open == nil {
		s.open = map[*trackedConn]bool{}
	}
	tracked := &trackedConn{conn, s}
	s.open[tracked] = true
	return tracked, nil
}

// Sever closes all connections, and those that are added later.
func (s *Conns) Sever() {
	s.mu.Lock()
	s.severed = true
	open := slices.Collect(maps.Keys(s.open))
	s.mu.Unlock()
	for _, conn := range open {
		_ = conn.Close() // its owner may have been first
	}
}

// Admit ends the effect of Sever on new connections.
func (s *Conns) Admit() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.severed = false
}

type trackedConn struct {
	net.Conn
	set *Conns
}

func (c *trackedConn) Close() error {
	c.set.mu.Lock()
	delete(c.set.open, c)
	c.set.mu.Unlock()
	return c.Conn.Close()
}

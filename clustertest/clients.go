package clustertest

import (
	"context"
	"maps"
	"net"
	"sync"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
)

// ClientConfig returns the settings for a client that your code creates and closes. On loopback, any program can
// connect to its Addresses. Otherwise they work only with its Dial.
func (c *Cluster) ClientConfig() client.Config {
	config := client.Config{Dial: c.rig.Dial}
	for _, n := range c.nodes {
		config.Addresses = append(config.Addresses, n.process.Load().Info.ClientAddr)
	}
	return config
}

// NewClient returns another client, with its own sessions. It is closed when the test ends.
func (c *Cluster) NewClient() *client.Client {
	config, conns := c.ClientConfig(), new(noderig.Conns)
	config.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := c.rig.Dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		if conn, err = conns.Add(conn); err != nil {
			return nil, &net.OpError{Op: "dial", Net: network, Err: err}
		}
		return conn, nil
	}
	created, err := client.New(config)
	if err != nil {
		panic(err) // it checks only the form of the addresses
	}
	c.clients.add(created, conns)
	return created
}

// clients are the results of NewClient, with their connections.
type clients struct {
	mu    sync.Mutex
	conns map[*client.Client]*noderig.Conns
}

func (s *clients) add(c *client.Client, conns *noderig.Conns) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conns == nil {
		s.conns = map[*client.Client]*noderig.Conns{}
	}
	s.conns[c] = conns
}

func (s *clients) all() map[*client.Client]*noderig.Conns {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.conns)
}

func (s *clients) close() {
	for c := range s.all() {
		_ = c.Close() // never fails
	}
}

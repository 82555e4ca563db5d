// Package testnet connects the nodes of a test or a benchmark, over TCP or over the
// in-memory network of internal/testkit/memnet.
package testnet

import (
	"context"
	"maps"
	"net"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

// Cluster is the cluster ID of all nodes.
var Cluster = engine.UUID{1}

// Network knows the current address of each node. It is safe for concurrent use.
type Network struct {
	// Wrap, if set, wraps every connection that a node opens over the in-memory network.
	Wrap func(net.Conn) net.Conn

	// TLS, if set, returns the TLS settings of a node.
	TLS func(engine.NodeID) *streamnet.TLS

	memory *memnet.Network // nil for TCP

	mu        sync.Mutex
	addresses map[engine.NodeID]string
}

// InMemory returns an in-memory network. If the test uses a synctest bubble, create the
// network inside the bubble.
func InMemory(q memnet.Quality) *Network {
	n := OverTCP()
	n.memory = memnet.New(1)
	n.memory.SetQualityAll(q)
	return n
}

// Memory returns the in-memory network, whose hosts are named like the nodes. It is nil for TCP.
func (n *Network) Memory() *memnet.Network { return n.memory }

// OverTCP returns a network over this machine's loopback interface.
func OverTCP() *Network { return &Network{addresses: map[engine.NodeID]string{}} }

// Resolve returns the address of a node.
func (n *Network) Resolve(id engine.NodeID) (string, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	a, ok := n.addresses[id]
	return a, ok
}

// SetAddress sets the address of a node in another process.
func (n *Network) SetAddress(id engine.NodeID, address string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.addresses[id] = address
}

// Addresses returns the addresses of all nodes.
func (n *Network) Addresses() map[engine.NodeID]string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return maps.Clone(n.addresses)
}

// listen opens a node's listener. It also returns the function with which the node opens
// connections. For TCP that function is nil, and streamnet uses its default.
func (n *Network) listen(id engine.NodeID) (net.Listener, func(context.Context, string) (net.Conn, error), error) {
	if n.memory == nil {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		return l, nil, err
	}
	l, err := n.memory.Listen(string(id) + ":0")
	dial := n.memory.Dialer(string(id))
	return l, func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := dial(ctx, address)
		if err == nil && n.Wrap != nil {
			conn = n.Wrap(conn)
		}
		return conn, err
	}, err
}

// Connect connects a node to the network, at a new address. With faults, the test can disturb the
// node's connections; nil means no faults.
func (n *Network) Connect(id engine.NodeID, faults *streamnet.Faults) (*streamnet.Net, error) {
	l, dial, err := n.listen(id)
	if err != nil {
		return nil, err
	}
	n.SetAddress(id, l.Addr().String())
	c := streamnet.Config{
		Self: id, Name: string(id), Cluster: func() engine.UUID { return Cluster },
		Listener: l, Dial: dial, Resolve: n.Resolve, Faults: faults,
	}
	if n.TLS != nil {
		c.TLS = n.TLS(id)
	}
	return streamnet.New(c)
}

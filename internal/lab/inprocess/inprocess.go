// Package inprocess runs all nodes of a cluster in this process. The nodes are real ones,
// over TCP or over a network in memory. They can be stopped and started again. Only gossip
// is replaced, by a list that the Cluster keeps (gossip.go).
//
// Package nodetest and the comparisons of engines use this package. Our own tests use it
// through internal/testkit/noderig.
package inprocess

import (
	"cmp"
	"context"
	"errors"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/storage"
)

// Config configures a Cluster.
type Config struct {
	// Dir has a subdirectory for each node, with the node's name.
	Dir string
	// Network connects the nodes; nil is TCP on the loopback interface.
	Network Network
	// NoGossip tells the nodes only each other's addresses, and not which nodes are alive.
	NoGossip bool
	// TLS has the settings for each node's connections to other nodes, by the node's name. A
	// node without an entry uses no TLS.
	TLS map[string]*streamnet.TLS
}

// Network is a network in which each node is a host with the node's name.
type Network interface {
	Listen(addr string) (net.Listener, error)
	Dialer(from string) func(ctx context.Context, addr string) (net.Conn, error)
}

// loopback is the Network in which all hosts are this machine.
type loopback struct{}

func (loopback) Listen(string) (net.Listener, error) { return net.Listen("tcp", "127.0.0.1:0") }

// Dialer returns nil, so streamnet uses TCP.
func (loopback) Dialer(string) func(context.Context, string) (net.Conn, error) { return nil }

// Cluster is a set of nodes. It is safe for concurrent use.
type Cluster struct {
	c       Config
	changed *notify.Signal // raised when gossip has news

	mu      sync.Mutex
	members []*Member // the latest of each data directory, in the order of their starts
	level   int       // the feature level that gossip reports
}

// Member is a node from one start until it is closed.
type Member struct {
	Node *framework.Node
	// Info has the node's id, name, addresses and version.
	Info    service.NodeInfo
	Dir     string
	Streams *streamnet.Net
	Faults  *streamnet.Faults // as given to Start

	cluster *Cluster
	// Cluster.mu guards the fields below.
	closed bool
	misses map[*Member]bool // the others that this node's gossip reports as failed
}

// New returns a cluster without nodes.
func New(c Config) *Cluster {
	if c.Network == nil {
		c.Network = loopback{}
	}
	return &Cluster{c: c, changed: notify.New(), level: level.Max}
}

// Listen opens a free port on the host of a node, which need not run yet.
func (c *Cluster) Listen(name string) (net.Listener, error) { return c.c.Network.Listen(name + ":0") }

// Start starts the node conf.Name at a new address, with the data that it had before. It
// sets the fields ID, Streams, PeerAddr, Members and MembersChanged of conf, and DataDir if
// that is empty. The faults are for the node's connections, and may be nil.
func (c *Cluster) Start(ctx context.Context, conf framework.NodeConfig, faults *streamnet.Faults) (_ *Member, err error) {
	conf.DataDir = cmp.Or(conf.DataDir, filepath.Join(c.c.Dir, conf.Name))
	if conf.ID, err = framework.LoadNodeIDOn(cmp.Or[storage.FS](conf.FS, storage.OS), conf.DataDir); err != nil {
		return nil, err
	}
	l, err := c.Listen(conf.Name)
	if err != nil {
		return nil, err
	}
	conf.PeerAddr = l.Addr().String()
	m := &Member{
		cluster: c, Dir: conf.DataDir, Faults: faults, misses: map[*Member]bool{},
		Info: service.NodeInfo{ID: conf.ID, Name: conf.Name, PeerAddr: conf.PeerAddr, ClientAddr: conf.ClientAddr, Version: conf.Version},
	}
	var opened atomic.Pointer[framework.Node] // handshakes begin before OpenNode returns
	m.Streams, err = streamnet.New(streamnet.Config{
		Self: conf.ID, Name: conf.Name, Listener: l, Dial: c.c.Network.Dialer(conf.Name), Resolve: c.resolve,
		Metrics: conf.Metrics, Faults: faults, TLS: c.c.TLS[conf.Name],
		Cluster: func() (id engine.UUID) {
			if n := opened.Load(); n != nil {
				id = n.Cluster()
			}
			return id
		},
	})
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	if conf.Streams = m.Streams; !c.c.NoGossip {
		conf.Members, conf.MembersChanged = m.gossip, c.changed.Wait
	}
	if m.Node, err = framework.OpenNode(ctx, conf); err != nil {
		return nil, errors.Join(err, m.Streams.Close())
	}
	opened.Store(m.Node)
	c.change(func() {
		c.members = append(slices.DeleteFunc(c.members, func(old *Member) bool { return old.Dir == m.Dir }), m)
	})
	return m, nil
}

// Running returns the nodes that have not been closed, in the order of their starts.
func (c *Cluster) Running() []*Member {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.members), func(m *Member) bool { return m.closed })
}

// Form makes the running nodes the founders of a cluster.
func (c *Cluster) Form(ctx context.Context) error {
	founders := c.Running()
	var ids []engine.NodeID
	for _, m := range founders {
		ids = append(ids, m.Info.ID)
	}
	for _, m := range founders {
		if err := m.Node.Form(ctx, catalogue.ClusterID(ids), ids); err != nil {
			return err
		}
	}
	c.changed.Raise() // gossip tells each node's cluster
	return nil
}

// Close closes all running nodes at once.
func (c *Cluster) Close(ctx context.Context) error {
	running := c.Running()
	errs := make([]error, len(running))
	var all sync.WaitGroup
	for i, m := range running {
		all.Go(func() { errs[i] = m.Close(ctx) })
	}
	all.Wait()
	return errors.Join(errs...)
}

// Close closes the node and its connections. Gossip then reports the node as failed.
func (m *Member) Close(ctx context.Context) error {
	defer m.cluster.change(func() { m.closed = true })
	return errors.Join(m.Node.Close(ctx), m.Streams.Close())
}

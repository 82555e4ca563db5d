// Package inprocess runs all nodes of a cluster in this process. Like real nodes, they use
// TCP and the disk. They need no gossip, because each node knows the addresses of all
// others from the start. Package nodetest and the comparisons of engines use this package.
package inprocess

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"strconv"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/framework/streamnet"
)

// Cluster is a fixed set of nodes.
type Cluster struct{ Members []*Member }

// Member is one node of a Cluster.
type Member struct {
	// Info has the node's ID, Name and PeerAddr. ClientAddr may be set before Open.
	Info service.NodeInfo
	// Node is nil before Open.
	Node *framework.Node

	cluster  *Cluster
	dir      string
	listener net.Listener   // after Open, closing the streams closes it too
	streams  *streamnet.Net // nil before Open
}

// New creates the nodes, but does not open them. Each node gets an id, a port and a name
// (n1, n2 and so on). Its data is in the subdirectory of dir with the node's name.
func New(dir string, nodes int) (*Cluster, error) {
	c := &Cluster{}
	for i := range nodes {
		m := &Member{cluster: c, Info: service.NodeInfo{Name: "n" + strconv.Itoa(i+1), Status: "alive"}}
		m.dir = filepath.Join(dir, m.Info.Name)
		var err error
		if m.Info.ID, err = framework.LoadNodeID(m.dir); err == nil {
			m.listener, err = net.Listen("tcp", "127.0.0.1:0")
		}
		if err != nil {
			return nil, errors.Join(err, c.Close(context.Background()))
		}
		m.Info.PeerAddr = m.listener.Addr().String()
		c.Members = append(c.Members, m)
	}
	return c, nil
}

// Open starts the node with the configuration conf. It overwrites DataDir, Streams and the
// fields that are also in Info. The last argument has the faults for the node's connections, and
// may be nil.
func (m *Member) Open(ctx context.Context, conf framework.NodeConfig, faults *streamnet.Faults) (err error) {
	m.streams, err = streamnet.New(streamnet.Config{
		Self: m.Info.ID, Name: m.Info.Name, Listener: m.listener, Resolve: m.cluster.resolve,
		Cluster: func() engine.UUID { return catalogue.ClusterID(m.cluster.ids()) }, Metrics: conf.Metrics, Faults: faults,
	})
	if err != nil {
		return err
	}
	conf.ID, conf.Name, conf.PeerAddr, conf.ClientAddr = m.Info.ID, m.Info.Name, m.Info.PeerAddr, m.Info.ClientAddr
	conf.DataDir, conf.Streams = m.dir, m.streams
	m.Node, err = framework.OpenNode(ctx, conf)
	return err
}

// Form makes the nodes one cluster. All nodes must be open.
func (c *Cluster) Form(ctx context.Context) error {
	ids := c.ids()
	for _, m := range c.Members {
		if err := m.Node.Form(ctx, catalogue.ClusterID(ids), ids); err != nil {
			return err
		}
	}
	return nil
}

func (c *Cluster) ids() []engine.NodeID {
	ids := make([]engine.NodeID, len(c.Members))
	for i, m := range c.Members {
		ids[i] = m.Info.ID
	}
	return ids
}

func (c *Cluster) resolve(id engine.NodeID) (string, bool) {
	for _, m := range c.Members {
		if m.Info.ID == id {
			return m.Info.PeerAddr, true
		}
	}
	return "", false
}

// List returns all nodes, for framework.NodeConfig.Members.
func (m *Member) List() []service.NodeInfo {
	out := make([]service.NodeInfo, 0, len(m.cluster.Members))
	for _, other := range m.cluster.Members {
		info := other.Info
		info.Self = other == m
		out = append(out, info)
	}
	return out
}

// Close closes all nodes, one after the other.
func (c *Cluster) Close(ctx context.Context) error {
	var errs []error
	for _, m := range c.Members {
		errs = append(errs, m.Close(ctx))
	}
	return errors.Join(errs...)
}

// Close closes the node. It also works for a node that was never opened.
func (m *Member) Close(ctx context.Context) error {
	if m.streams == nil {
		return m.listener.Close()
	}
	var err error
	if m.Node != nil {
		err = m.Node.Close(ctx)
	}
	return errors.Join(err, m.streams.Close())
}

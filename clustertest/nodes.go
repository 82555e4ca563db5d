package clustertest

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/framework/streamnet"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine"
)

// A node is what outlives the restarts of a node's process.
type node struct {
	name    string
	config  framework.NodeConfig
	links   *streamnet.Faults
	process atomic.Pointer[noderig.Process] // the latest
	running atomic.Bool
	side    atomic.Int64 // the number of the partition that has cut it off, or 0
}

func (c *Cluster) newNode(name string) *node {
	machine := func(context.Context) (fsm.Machine, error) {
		return &checked{Machine: c.config.Machine(), node: name, results: &c.results, fail: c.fail}, nil
	}
	n := &node{name: name, links: streamnet.NewFaults(), config: framework.NodeConfig{
		Name: name, Logger: c.config.Logger.With("node", name),
		Engines:  map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()},
		Machines: func(string, string) (fsm.Factory, error) { return machine, nil },
	}}
	if !c.has.Durable { // a durable state machine needs a real directory
		n.config.FS = memfs.New()
	}
	return n
}

func (c *Cluster) start(n *node) {
	c.t.Helper()
	p, err := c.rig.Launch(n.config, n.links, func(node *framework.Node) service.Service { return lossy{node, &c.replies} })
	if err != nil {
		c.t.Fatalf("clustertest: start %s: %v", n.name, err)
	}
	n.config.ClientAddr = p.Info.ClientAddr
	n.process.Store(p)
	n.running.Store(true)
}

func (n *node) kill() {
	if n.running.Swap(false) {
		n.process.Load().Kill()
	}
}

// named returns the nodes with the given names, of which there must be at least one.
func (c *Cluster) named(names []string) (nodes []*node) {
	c.t.Helper()
	if len(names) == 0 {
		c.t.Fatalf("clustertest: name at least one of the nodes %v", c.Nodes())
	}
	for _, name := range names {
		i := slices.Index(c.Nodes(), name)
		if i < 0 {
			c.t.Fatalf("clustertest: %q is not one of the nodes %v", name, c.Nodes())
		}
		nodes = append(nodes, c.nodes[i])
	}
	return nodes
}

// Leader waits until a majority follows a leader that it can reach, and returns that node's name.
func (c *Cluster) Leader() (name string) {
	c.t.Helper()
	c.await("the group has a leader", func(context.Context) error {
		if name = c.leaderNow(); name == "" {
			return errors.New("it needs a majority of the nodes to be running and connected")
		}
		return nil
	})
	return name
}

// leaderNow is Leader without waiting. It returns "" if there is none.
func (c *Cluster) leaderNow() string {
	follows := map[*node]engine.NodeID{}
	for _, n := range c.nodes {
		if n.running.Load() {
			status, _ := n.process.Load().Node.LocalStatus(c.config.Group) // a replica that has not started follows nobody
			follows[n] = status.Leader
		}
	}
	for leader, id := range follows {
		votes := 0
		for n := range follows {
			if follows[n] == id && n.side.Load() == leader.side.Load() {
				votes++
			}
		}
		if id == leader.process.Load().Info.ID && votes > len(c.nodes)/2 {
			return leader.name
		}
	}
	return ""
}

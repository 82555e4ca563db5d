package clustertest

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/streamnet"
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
	machines := func(group, machine string) (fsm.Factory, error) {
		return func(context.Context) (fsm.Machine, error) {
			return &checked{Machine: c.groupOf(machine).newMachine(), group: group, node: name, results: &c.results, fail: c.fail}, nil
		}, nil
	}
	n := &node{name: name, links: streamnet.NewFaults(), config: framework.NodeConfig{
		Name: name, Logger: c.config.Logger.With("node", name),
		Engines:  map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()},
		Machines: machines,
	}}
	if !slices.ContainsFunc(c.groups, func(g group) bool { return g.has.Durable }) { // a durable state machine needs a real directory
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
	return c.LeaderOf(c.config.Group)
}

// LeaderOf is [Cluster.Leader] for any group.
func (c *Cluster) LeaderOf(group string) (name string) {
	c.t.Helper()
	c.await("group "+group+" has a leader", func(context.Context) error {
		if name = c.leaderNow(group); name == "" {
			return errors.New("it must exist, and a majority of its nodes must be running and connected")
		}
		return nil
	})
	return name
}

// leaderNow is LeaderOf without waiting. It returns "" if there is none.
func (c *Cluster) leaderNow(group string) string {
	follows := map[*node]engine.NodeID{}
	for _, n := range c.nodes {
		if n.running.Load() {
			status, _ := n.process.Load().Node.LocalStatus(group) // a replica that has not started follows nobody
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
		if id == leader.process.Load().Info.ID && leader.isMajority(group, votes) {
			return leader.name
		}
	}
	return ""
}

// isMajority reports whether so many votes are a majority in a group of which the node has a replica.
func (n *node) isMajority(group string, votes int) bool {
	members, _, err := n.process.Load().Node.Membership(context.Background(), group)
	return err == nil && votes > members.Voters()/2
}

package enginerig

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
)

// Group has the data that all replicas of one group share.
type Group struct {
	T        *testing.T
	Network  *testnet.Network
	Identity engine.GroupIdentity
	First    []engine.Member // the initial members
	Ref      uint64          // number of the last proposal

	names []engine.NodeID // names assigned so far
}

// NewGroup returns a group with the given number of initial voters.
func NewGroup(t *testing.T, n *testnet.Network, voters int) Group {
	g := Group{T: t, Network: n, Identity: engine.GroupIdentity{ID: engine.UUID{7}, Name: "test"}}
	for i := range voters {
		g.First = append(g.First, engine.Member{ID: NodeID(i)})
	}
	return g
}

// NodeID returns the name of the i-th replica.
func NodeID(i int) engine.NodeID { return engine.NodeID(fmt.Sprintf("n%d", i+1)) }

// Name assigns and returns the name of the next replica.
func (g *Group) Name() engine.NodeID {
	id := NodeID(len(g.names))
	g.names = append(g.names, id)
	return id
}

// node is the interface of types that embed Replica.
type node interface {
	comparable
	Start()
	Stop()
	running() (engine.Engine, bool)
}

// Cluster is a group with its replicas. N is the type of a replica in the tests of one
// engine. N embeds Replica.
type Cluster[N node] struct {
	Group
	Nodes []N
}

// Start starts all replicas.
func (c *Cluster[N]) Start() {
	c.T.Helper()
	for _, n := range c.Nodes {
		n.Start()
	}
}

// Close stops all running replicas.
func (c *Cluster[N]) Close() {
	c.T.Helper()
	for _, n := range c.Nodes {
		n.Stop()
	}
}

// Until waits until f returns true. It polls, so use it only for conditions that no
// event reports.
func (c *Cluster[N]) Until(what string, f func() bool) {
	c.T.Helper()
	Until(c.T, Within, what, f, c.Describe)
}

// Describe returns the status of all replicas, for failure messages.
func (c *Cluster[N]) Describe() (out string) {
	for i, n := range c.Nodes {
		e, ok := n.running()
		if !ok {
			out += fmt.Sprintf("%s down\n", NodeID(i))
			continue
		}
		s := e.Status()
		out += fmt.Sprintf("%s %s term %d leader %q commit %d last %d snapshot %d members %v %s %v\n",
			NodeID(i), s.Role, s.Term, s.Leader, s.Commit, s.Last, s.Snapshot, s.Membership, s.Warning, s.Err)
	}
	return out
}

// Leader waits until one of the given replicas is the leader and can serve reads. Without
// arguments, it accepts any replica.
func (c *Cluster[N]) Leader(among ...N) (found N) {
	c.T.Helper()
	if len(among) == 0 {
		among = c.Nodes
	}
	c.Until("a leader", func() bool {
		for _, n := range among {
			if e, ok := n.running(); ok && Leads(e, 200*time.Millisecond) {
				found = n
				return true
			}
		}
		return false
	})
	return found
}

// Others returns all replicas except the given ones.
func (c *Cluster[N]) Others(not ...N) []N {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n N) bool { return slices.Contains(not, n) })
}

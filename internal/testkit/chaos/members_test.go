//go:build unix

package chaos

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
)

// TestPaxosOutlivesItsServers_long kills each server of a group on the example's Paxos permanently, and replaces it. Then the
// group grows to five. The test logs how long each change pauses writes, beside a switch of engines.
func TestPaxosOutlivesItsServers_long(t *testing.T) {
	t.Parallel()
	p := startPaxos(t)
	l := startLoad(t, p.cluster.ClientAddrs())
	for i := range size {
		l.more(50)
		dead, fresh := p.cluster.Nodes[i], p.cluster.Nodes[size+i]
		dead.Process().Kill()
		p.nodes = slices.DeleteFunc(p.nodes, func(n *node) bool { return n.name == dead.Name })
		p.start(fresh)
		l.more(50)
		p.change("replacing "+dead.Name, func(ctx context.Context) error { return p.group.Replace(ctx, dead.Name, fresh.Name, false) })
		p.change("", func(ctx context.Context) error {
			return p.client.Group("system").Replace(ctx, dead.Name, fresh.Name, false)
		})
		l.round("replacing " + dead.Name)
	}
	for _, n := range p.cluster.Nodes[2*size:] {
		p.start(n)
		p.change("adding "+n.Name, func(ctx context.Context) error {
			return p.group.ChangeMembership(ctx, pb.ChangeOp_CHANGE_OP_PROMOTE, n.Name, 0, false)
		})
		l.round("adding " + n.Name)
	}
	leader := p.leader()
	p.change("removing the leader", func(ctx context.Context) error {
		return p.group.ChangeMembership(ctx, pb.ChangeOp_CHANGE_OP_REMOVE, leader.name, 0, false)
	})
	p.change("adding it again", func(ctx context.Context) error {
		return p.group.ChangeMembership(ctx, pb.ChangeOp_CHANGE_OP_PROMOTE, leader.name, 0, false)
	})
	p.change("a switch to vsr", func(ctx context.Context) error {
		_, err := p.group.SwitchEngine(ctx, client.SwitchOptions{Engine: "vsr", Wait: true})
		return err
	})
	l.more(50)
	l.verify(p.addresses())
	p.same()
	if s, err := p.status(); err != nil || s.GetHealth().GetVoters() != 5 {
		t.Errorf("the group does not have five voters: %v, %v", err, s)
	}
}

// paxosCluster has eight nodes, of which those in "nodes" run.
type paxosCluster struct {
	*agents
	cluster *dev.Cluster
	client  *client.Client
	group   *client.Group
}

func startPaxos(t *testing.T) *paxosCluster {
	t.Helper()
	dir := keptDir(t)
	paxos := filepath.Join(dir, "paxos")
	if err := program.Build(paxos, "examples/engine-paxos"); err != nil {
		t.Fatal(err)
	}
	blocks := fmt.Sprintf("group %q {\n engine = \"paxos\"\n machine = \"builtin:kv\"\n replicas = %d\n}\n", group, size)
	cluster, err := dev.NewCluster(dev.ClusterConfig{Binary: paxos, Dir: dir, Nodes: 2*size + 2, Founders: size, Blocks: blocks, AnyPorts: true, LogLevel: *nodeLog})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Kill)
	c, err := client.New(client.Config{Addresses: cluster.ClientAddrs()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	p := &paxosCluster{agents: &agents{t: t}, cluster: cluster, client: c, group: c.Group(group)}
	p.start(cluster.Nodes[:size]...)
	p.settled()
	p.change("", func(ctx context.Context) error { return c.SetAutoMoves(ctx, false) })
	return p
}

func (p *paxosCluster) start(nodes ...*dev.Node) {
	p.t.Helper()
	for _, n := range nodes {
		if err := n.Start(); err != nil {
			p.t.Fatal(err)
		}
		p.nodes = append(p.nodes, newNode(p.t, n.Name, n.ClientAddr()))
	}
	for _, n := range nodes {
		p.change("", n.WaitReady)
	}
}

// change repeats an operator's command until it succeeds. If it has a name, the longest write meanwhile is logged.
func (p *paxosCluster) change(name string, command func(context.Context) error) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), patience)
	defer cancel()
	longest := make(chan time.Duration, 1)
	if name != "" {
		go func() { longest <- p.longestWrite(ctx) }()
	}
	began := time.Now()
	eventually.NoError(p.t, "the command succeeds", func() error { return command(ctx) })
	cancel()
	if name != "" {
		p.t.Logf("%s took %s; the longest write meanwhile %s", name, time.Since(began).Round(time.Millisecond), (<-longest).Round(time.Millisecond))
	}
}

func (p *paxosCluster) longestWrite(ctx context.Context) (longest time.Duration) {
	for ctx.Err() == nil {
		began := time.Now()
		_, _ = p.group.KV().Put(ctx, "probe", nil, 0) // the load judges errors
		longest = max(longest, time.Since(began))
	}
	return longest
}

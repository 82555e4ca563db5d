//go:build unix

package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

const (
	group = "orders"
	size  = 3
	// patience is the time limit for every wait. It only ends a test that hangs; it does not
	// test the speed of a cluster.
	patience = eventually.Patience
)

// node is one member of the cluster, as clients see it.
type node struct {
	name, client string
	rpc          pb.DiarchyClient
}

func newNode(t *testing.T, name, addr string) *node {
	rpc, transport := dev.Dial(addr)
	t.Cleanup(transport.CloseIdleConnections)
	return &node{name, addr, rpc}
}

// agents is a cluster of three processes with one group.
type agents struct {
	t             *testing.T
	nodes, spares []*node
	tree          *dev.Tree
	of            map[*node]*agent
}

func (c *agents) addresses() []string {
	var out []string
	for _, n := range c.nodes {
		out = append(out, n.client)
	}
	return out
}

// status returns the group's status from the first node that answers. It skips the given
// nodes.
func (c *agents) status(away ...*node) (*pb.GroupStatusResponse, error) {
	err := errors.New("no node was asked")
	for _, n := range c.nodes {
		if slices.Contains(away, n) {
			continue
		}
		var s *pb.GroupStatusResponse
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		s, err = n.rpc.GroupStatus(ctx, &pb.GroupStatusRequest{Group: group})
		cancel()
		if err == nil {
			return s, nil
		}
	}
	return nil, err
}

// leader waits until a node leads the group, and returns that node. It ignores the given
// nodes.
func (c *agents) leader(away ...*node) *node {
	c.t.Helper()
	var found *node
	eventually.NoError(c.t, "the group has a leader", func() error {
		s, err := c.status(away...)
		if err != nil {
			return err
		}
		for _, r := range s.GetReplicas() {
			if s.GetLeader() != "" && r.GetNode() == s.GetLeader() {
				found = c.named(r.GetName())
			}
		}
		if found == nil || slices.Contains(away, found) {
			found = nil
			return fmt.Errorf("the status is %v", s)
		}
		return nil
	})
	return found
}

func (c *agents) named(name string) *node {
	for _, n := range c.nodes {
		if n.name == name {
			return n
		}
	}
	return nil
}

func (c *agents) others(n *node) []*node {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(x *node) bool { return x == n })
}

// settled waits until every replica runs and has applied all commands that the leader had
// applied at the beginning of the wait. It does not wait for later commands, because
// under load there are always more.
func (c *agents) settled() {
	c.t.Helper()
	want, known := uint64(0), false
	eventually.NoError(c.t, "every replica is back and has caught up", func() error {
		s, err := c.status()
		if err != nil {
			return err
		}
		here := 0
		for _, r := range s.GetReplicas() {
			if r.GetNode() == s.GetLeader() && !known {
				want, known = r.GetNumber(), true
			}
			if r.GetReachable() && r.GetMachine().GetState() == "running" && r.GetNumber() >= want {
				here++
			}
		}
		if here != size || !known {
			return fmt.Errorf("leader %q, want command %d: %v %v", s.GetLeader(), want, s.GetProblems(), s.GetReplicas())
		}
		return nil
	})
}

// The method "same" fails the test unless all replicas have the same state at the same
// command number. No client may write meanwhile.
func (c *agents) same() {
	c.t.Helper()
	eventually.NoError(c.t, "the replicas have executed the same commands", func() error {
		var first *pb.ChecksumResponse
		for _, n := range c.nodes {
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			sum, err := n.rpc.Checksum(ctx, &pb.ChecksumRequest{Group: group})
			cancel()
			switch {
			case err != nil:
				return fmt.Errorf("hash the replica on %s: %w", n.name, err)
			case first == nil:
				first = sum
			case sum.GetNumber() != first.GetNumber():
				return fmt.Errorf("%s is at command %d, %s at %d", c.nodes[0].name, first.GetNumber(), n.name, sum.GetNumber())
			case sum.GetSha256() != first.GetSha256():
				c.t.Fatalf(mark.Unsafe+"the replicas differ at command %d: %s has %.16s…, %s has %.16s…", sum.GetNumber(), c.nodes[0].name, first.GetSha256(), n.name, sum.GetSha256())
			}
		}
		return nil
	})
}

// options configure the agents of a scenario.
type options struct {
	engine string
	// gossip is the setting gossip.timing. With "local" a cluster forms fastest.
	gossip string
	// snapshotEntries makes snapshots frequent; 0 leaves the default.
	snapshotEntries int
	// smallFiles limits the journal's files to 1 MiB each, for tests that read them often.
	smallFiles bool
	// builtin runs the state machine inside the nodes, which then start with half the CPU
	// time. Use this option for faults that do not concern the machine's process. The flag
	// -long overrides it.
	builtin bool
	// batchDeadline is the plugin's setting batch_deadline; 0 leaves the default.
	batchDeadline time.Duration
	// hosts has the listen address of each node. The field "prefix" has the beginning of each
	// node's command line, which starts the node in its own network namespace. Both may be
	// nil.
	hosts  []string
	prefix [][]string
	// program is the path of the program that the nodes run; "" means the path in the variable
	// "binary".
	program string
	// blocks returns more blocks for the configuration of a node; may be nil.
	blocks func(node string) string
	// plugin is the path of the program that serves the group's machine; "" means the path in
	// the variable "binary".
	plugin, pluginSum string
	// spares is the number of extra nodes. The test starts them later, and then they join the
	// cluster.
	spares int
	// env has additional environment variables of the nodes.
	env []string
}

// agent is the process of one node.
type agent struct {
	dir     string
	spec    dev.Spec
	process *dev.Process
}

func (a *agent) data() string { return filepath.Join(a.dir, "data") }
func (a *agent) log() string  { return filepath.Join(a.dir, "node.log") }

// startAgents starts three agents from three HCL files and waits until all replicas of
// the group run.
func startAgents(t *testing.T, o options) *agents {
	t.Helper()
	dir := keptDir(t)
	c := &agents{t: t, tree: dev.NewTree(), of: map[*node]*agent{}}
	t.Cleanup(c.tree.Kill)
	c.prepare(t, dir, o)
	t.Cleanup(func() {
		for _, a := range c.of {
			judgeLog(t, a.log())
		}
	})
	for _, n := range c.nodes {
		c.start(n)
	}
	c.settled()
	return c
}

// judgeLog looks for what must never be taken for a failure by chance. Replicas that differ make a
// test fail anyway, but only as a wait that does not end.
func judgeLog(t *testing.T, log string) {
	if err := dev.PanicIn(log); err != nil {
		t.Error(err)
	}
	if text, _ := os.ReadFile(log); t.Failed() && strings.Contains(string(text), "replica quarantined: its results differ") {
		t.Error(mark.Unsafe + "the replicas differ: see " + log)
	}
}

// prepare writes the configuration file of each node.
func (c *agents) prepare(t *testing.T, dir string, o options) {
	t.Helper()
	if o.hosts == nil {
		o.hosts = slices.Repeat([]string{"127.0.0.1"}, size+o.spares)
	}
	if o.plugin, o.pluginSum = cmp.Or(o.plugin, binary), binarySum; o.plugin != binary {
		var err error
		if o.pluginSum, err = filehash.SHA256(o.plugin); err != nil {
			t.Fatal(err)
		}
	}
	taken := map[int]bool{}
	ports := make([][3]string, size+o.spares)
	for i := range ports {
		for j := range ports[i] {
			p, err := dev.Port(0, taken)
			if err != nil {
				t.Fatal(err)
			}
			ports[i][j] = net.JoinHostPort(o.hosts[i], strconv.Itoa(p))
		}
	}
	for i := range ports {
		n := newNode(t, "n"+strconv.Itoa(i+1), ports[i][2])
		a := &agent{dir: filepath.Join(dir, n.name)}
		if err := os.MkdirAll(a.dir, 0o700); err != nil {
			t.Fatal(err)
		}
		file := filepath.Join(a.dir, "node.hcl")
		if err := os.WriteFile(file, []byte(configOf(n.name, a.data(), i, ports, o)), 0o600); err != nil {
			t.Fatal(err)
		}
		words := []string{cmp.Or(o.program, binary), "agent", "--parent-pipe", "-c", file}
		if o.prefix != nil {
			words = slices.Concat(o.prefix[i], words)
		}
		a.spec = dev.Spec{Name: n.name, Path: words[0], Args: words[1:], Env: append(dev.PlainEnvironment(), o.env...)}
		c.of[n] = a
		if i < size {
			c.nodes = append(c.nodes, n)
		} else {
			c.spares = append(c.spares, n)
		}
	}
}

// configOf returns a node's configuration. It keeps the default timeouts of the engines,
// because users have them too.
func configOf(name, data string, i int, ports [][3]string, o options) string {
	b := &strings.Builder{}
	line := func(format string, args ...any) { fmt.Fprintf(b, format+"\n", args...) }
	line("name = %q\ndata_dir = %q\ninsecure = %t", name, data, o.hosts[i] != "127.0.0.1")
	var join []string
	for j := range ports {
		if j != i {
			join = append(join, strconv.Quote(ports[j][0]))
		}
	}
	line("gossip {\n bind = %q\n join = [%s]", ports[i][0], strings.Join(join, ", "))
	if i < size {
		line(" bootstrap_expect = %d", size)
	}
	if o.gossip != "" {
		line(" timing = %q", o.gossip)
	}
	line("}\npeer { bind = %q }\nclient { bind = %q }\nlog { level = %q }", ports[i][1], ports[i][2], *nodeLog)
	if o.blocks != nil {
		line("%s", o.blocks(name))
	}
	if o.snapshotEntries > 0 {
		line("snapshot { entries = %d }", o.snapshotEntries)
	}
	machine := "builtin:kv"
	if !o.builtin || *long {
		machine = "plugin:kv"
		line("plugin \"kv\" {\n path = %q\n sha256 = %q\n args = [\"plugin-serve\", \"kv-loud\"]", o.plugin, o.pluginSum)
		if o.batchDeadline > 0 {
			line(" batch_deadline = %q", o.batchDeadline)
		}
		line("}")
	}
	line("group %q {\n engine = %q\n machine = %q\n replicas = %d", group, o.engine, machine, size)
	if o.smallFiles {
		line(" options = { segment_bytes = \"1048576\" }")
	}
	line("}")
	return b.String()
}

// start starts a node, for the first time or after it was stopped.
func (c *agents) start(n *node) {
	c.t.Helper()
	a := c.of[n]
	log, err := os.OpenFile(a.log(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		c.t.Fatal(err)
	}
	defer log.Close()
	spec := a.spec
	spec.Log = log
	if a.process, err = c.tree.Start(spec); err != nil {
		c.t.Fatal(err)
	}
}

// kill ends a node with SIGKILL, and waits until its process has ended.
func (c *agents) kill(n *node) { c.of[n].process.Kill() }

func (c *agents) signal(n *node, s syscall.Signal) {
	c.t.Helper()
	if err := c.of[n].process.Signal(s); err != nil {
		c.t.Fatalf("%s of %s: %v", s, n.name, err)
	}
}

// stop shuts a node down gracefully with SIGTERM, and waits until its process has ended.
func (c *agents) stop(n *node) {
	c.t.Helper()
	c.signal(n, syscall.SIGTERM)
	<-c.of[n].process.Done()
}

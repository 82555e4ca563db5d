package dev

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/files/glob"
	"github.com/diarchy/diarchy/internal/trace"
)

// Preferred ports of the first node. For each further node, the preferred ports are one
// higher.
const (
	gossipPort = 7946
	peerPort   = 7950
	clientPort = 7960
	// sitePort is the preferred port for the page of the whole cluster.
	sitePort = 7940
)

// ClusterConfig describes a cluster.
type ClusterConfig struct {
	// Binary is the diarchy program.
	Binary string
	// Dir is the directory in which each node gets its own directory.
	Dir   string
	Nodes int
	// Blocks has the plugin and group blocks of every node's configuration. If the nodes need
	// different blocks, set BlocksOf instead. This function returns the blocks of the i-th
	// node, counted from 0.
	Blocks   string
	BlocksOf func(i int) string
	// Builds, if set, add their plugin blocks. A node then counts as ready without its machines,
	// which may be halted.
	Builds *Builds
	// With AnyPorts the nodes get any free ports, not the preferred ones.
	AnyPorts bool
	LogLevel string
	// OwnTimeouts keeps each engine's default timeouts. If it is false, all groups get the
	// timeout SameTimeout.
	OwnTimeouts bool
	// Founders is the setting gossip.bootstrap_expect; 0 is all nodes. If it is fewer, start those before the others.
	Founders int
	// GossipTiming is the setting gossip.timing; "" is "local".
	GossipTiming string
	// Faults allows Cut, SlowDisk and other methods to inject faults into the nodes.
	Faults bool
	// DebugSocket makes a single node attach to a plugin under a debugger. The node then counts as
	// ready without its machine.
	DebugSocket string
	// TLS is for connections to the nodes' client ports. Set it if the blocks turn on TLS.
	TLS *tls.Config
	// Recorder, if set, gets the traces of the nodes' engines.
	Recorder *trace.Recorder
}

// Cluster is a set of nodes on this machine, each in its own process.
type Cluster struct {
	Nodes      []*Node
	tree       *Tree
	c          ClusterConfig
	faultState faultState
	// stopRecording is nil without ClusterConfig.Recorder.
	stopRecording func()
}

// Node is one node of a Cluster.
type Node struct {
	Name string
	// Dir is the node's directory. It contains the configuration file (Config), the data
	// directory and the log file.
	Dir, Config, DataDir, Log string
	// Gossip, Peer and Client are ports on 127.0.0.1. Moved has a message for each preferred
	// port that another program uses.
	Gossip, Peer, Client int
	Moved                []string

	cluster *Cluster
	process atomic.Pointer[Process]
	id      atomic.Value // a string, set when the node is first ready
	spec    Spec
	rpcOnce sync.Once
	rpc     pb.DiarchyClient
	http    *http.Transport
}

// ClientAddr returns the address of the node's client port.
func (n *Node) ClientAddr() string { return Loopback(n.Client) }

// ClientAddrs returns the addresses of all nodes' client ports.
func (cl *Cluster) ClientAddrs() (addrs []string) {
	for _, n := range cl.Nodes {
		addrs = append(addrs, n.ClientAddr())
	}
	return addrs
}

// NewCluster chooses ports and writes the configurations. It starts nothing.
func NewCluster(c ClusterConfig) (*Cluster, error) {
	c.LogLevel = cmp.Or(c.LogLevel, "info")
	if err := sameNodes(c.Dir, c.Nodes); err != nil {
		if c.DebugSocket != "" {
			err = fmt.Errorf("%s holds several nodes, and debugging needs one: save its group with 'diarchy group export', and debug 'diarchy plugin replay'", c.Dir)
		}
		return nil, err
	}
	cl := &Cluster{c: c, tree: NewTree(), faultState: faultState{
		cut: map[link]bool{}, isolated: map[*Node]bool{}, disks: map[*Node]DiskFault{}, clocks: map[*Node]time.Duration{},
	}}
	taken := map[int]bool{}
	for i := range c.Nodes {
		n, err := newNode(c, i, taken)
		if err != nil {
			cl.tree.Kill()
			return nil, err
		}
		n.cluster = cl
		cl.Nodes = append(cl.Nodes, n)
	}
	err := cl.writeConfigs()
	if err == nil && c.Recorder != nil {
		err = cl.record()
	}
	if err != nil {
		cl.tree.Kill()
		return nil, err
	}
	return cl, nil
}

// record makes the nodes send their traces to the Recorder.
func (cl *Cluster) record() error {
	addr, stop, err := cl.c.Recorder.Listen()
	if err != nil {
		return err
	}
	cl.stopRecording = stop
	for _, n := range cl.Nodes {
		n.spec.Args = append(n.spec.Args, "--parent-trace", addr)
	}
	return nil
}

// sameNodes returns an error if dir holds the data of a cluster with another number of nodes.
func sameNodes(dir string, want int) error {
	if have := len(glob.In(dir, "n*/data")); have > 0 && have != want {
		return fmt.Errorf("%s holds %d nodes, not %d: use --nodes %d, or another directory", dir, have, want, have)
	}
	return nil
}

func newNode(c ClusterConfig, i int, taken map[int]bool) (*Node, error) {
	name := "n" + strconv.Itoa(i+1)
	dir := filepath.Join(c.Dir, name)
	n := &Node{
		Name: name, Dir: dir,
		Config: filepath.Join(dir, "node.hcl"), DataDir: filepath.Join(dir, "data"), Log: filepath.Join(dir, "node.log"),
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("make the directory of node %s: %w", name, err)
	}
	for _, p := range []struct {
		to        *int
		what      string
		preferred int
	}{{&n.Gossip, "gossip", gossipPort + i}, {&n.Peer, "peer", peerPort + i}, {&n.Client, "client", clientPort + i}} {
		if c.AnyPorts {
			p.preferred = 0
		}
		port, err := Port(p.preferred, taken)
		if err != nil {
			return nil, err
		}
		if *p.to = port; p.preferred != 0 && port != p.preferred {
			n.Moved = append(n.Moved, fmt.Sprintf("%s port %d is taken, using %d", p.what, p.preferred, port))
		}
	}
	n.spec = Spec{
		Name: name, Path: c.Binary, Args: []string{"agent", "--config-file", n.Config, "--parent-pipe"}, Env: PlainEnvironment(),
		Faults: c.Faults,
	}
	if c.Faults {
		n.spec.Args = append(n.spec.Args, "--parent-faults")
	}
	if c.DebugSocket != "" {
		n.spec.Args = append(n.spec.Args, "--parent-attach", c.DebugSocket)
	}
	return n, nil
}

// PlainEnvironment returns this process's environment without the DIARCHY_ variables, which
// would override a node's configuration.
func PlainEnvironment() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "DIARCHY_") })
}

const nodeConfig = `# Written by 'diarchy dev'. The same file works with 'diarchy agent -c'.
name     = %s
data_dir = %s

gossip {
  bind             = %s
  join             = [%s]
  bootstrap_expect = %d
  timing           = %s
}
peer   { bind = %s }
client { bind = %s }
log    { level = %s }
%s
%s`

// SameTimeout is the heartbeat and election timeout for all engines, unless
// ClusterConfig.OwnTimeouts is set.
const SameTimeout = 500 * time.Millisecond

var sameTimeouts = fmt.Sprintf("timing {\n  heartbeat = %[1]q\n  election  = %[1]q\n}\n", SameTimeout)

func (cl *Cluster) writeConfigs() (err error) {
	var builds string
	if cl.c.Builds != nil {
		builds, err = cl.c.Builds.Blocks()
	}
	for i := 0; err == nil && i < len(cl.Nodes); i++ {
		err = cl.writeConfig(i, cl.Nodes[i], builds)
	}
	return err
}

func (cl *Cluster) writeConfig(i int, n *Node, builds string) error {
	var join []string
	for _, other := range cl.Nodes {
		if other != n {
			join = append(join, Quote(Loopback(other.Gossip)))
		}
	}
	blocks := cl.c.Blocks
	if cl.c.BlocksOf != nil {
		blocks = cl.c.BlocksOf(i)
	}
	timeouts := sameTimeouts
	if cl.c.OwnTimeouts {
		timeouts = ""
	}
	text := fmt.Sprintf(nodeConfig, Quote(n.Name), Quote(n.DataDir),
		Quote(Loopback(n.Gossip)), strings.Join(join, ", "), cmp.Or(cl.c.Founders, cl.c.Nodes), Quote(cmp.Or(cl.c.GossipTiming, "local")),
		Quote(Loopback(n.Peer)), Quote(n.ClientAddr()), Quote(cl.c.LogLevel), timeouts, builds+blocks)
	if err := os.WriteFile(n.Config, []byte(text), 0o600); err != nil {
		return fmt.Errorf("write the configuration of node %s: %w", n.Name, err)
	}
	return nil
}

// Quote formats text as an HCL string. Package hclwrite would link go-cmp for this one line.
func Quote(s string) string {
	return strings.NewReplacer("${", "$${", "%{", "%%{").Replace(strconv.Quote(s))
}

// Start starts all nodes and waits until they are ready.
func (cl *Cluster) Start(ctx context.Context) error {
	for _, n := range cl.Nodes {
		if err := n.Start(); err != nil {
			return err
		}
	}
	for _, n := range cl.Nodes {
		if err := n.WaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Close stops the nodes gracefully. When ctx ends, it kills the nodes that are still
// running.
func (cl *Cluster) Close(ctx context.Context) error {
	cl.hangUp()
	return cl.tree.Close(ctx)
}

// Kill kills all nodes.
func (cl *Cluster) Kill() {
	cl.hangUp()
	cl.tree.Kill()
}

func (cl *Cluster) hangUp() {
	if cl.stopRecording != nil {
		cl.stopRecording()
	}
	for _, n := range cl.Nodes {
		n.RPC()
		n.http.CloseIdleConnections()
	}
}

// Start starts or restarts the node's process.
func (n *Node) Start() error {
	log, err := os.OpenFile(n.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("open the log of node %s: %w", n.Name, err)
	}
	defer log.Close()
	spec := n.spec
	spec.Log = log
	h := &n.cluster.faultState
	h.mu.Lock() // so that a fault injected during the start goes to the new process
	defer h.mu.Unlock()
	p, err := n.cluster.tree.Start(spec)
	if err != nil {
		return err
	}
	n.process.Store(p)
	if !spec.Faults {
		return nil
	}
	return p.inject(n.cluster.faultsOf(n), false) // the new process waits for its faults before it starts its work
}

// AddConfig adds a configuration file, which the node reads after its own file at the next
// start.
func (n *Node) AddConfig(path string) { n.spec.Args = append(n.spec.Args, "--config-file", path) }

// Process returns the node's current process, or nil before the first Start.
func (n *Node) Process() *Process { return n.process.Load() }

// Ended reports whether the node has no running process.
func (n *Node) Ended() bool {
	p := n.Process()
	if p == nil {
		return true
	}
	select {
	case <-p.Done():
		return true
	default:
		return false
	}
}

// WaitReady waits until the node is ready. If the node exits first, the error has the end
// of its log. If ctx ends first, the error has the last reason why the node was not ready.
func (n *Node) WaitReady(ctx context.Context) error {
	last, p := errors.New("it did not answer"), n.Process()
	for {
		if last = n.ready(ctx, last); last == nil {
			return n.identify(ctx)
		}
		select {
		case <-p.Done():
			return fmt.Errorf("node %s exited (%v); the end of its log %s:\n%s", n.Name, p.Err(), n.Log, n.LastLines(8))
		case <-ctx.Done():
			return fmt.Errorf("node %s is not ready: %w (its log: %s)", n.Name, last, n.Log)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// ready asks the node once whether it is ready. It returns nil, or the reason that the node
// gives. The second argument is the previous reason, which ready returns if the node does not
// answer.
func (n *Node) ready(ctx context.Context, last error) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	probe := "/readyz"
	if n.cluster.c.DebugSocket != "" || n.cluster.c.Builds != nil {
		probe = "/readyz/clients"
	}
	answer, err := n.Get(ctx, probe)
	if err != nil {
		return last
	}
	defer answer.Body.Close()
	if answer.StatusCode == http.StatusOK {
		return nil
	}
	text, _ := io.ReadAll(io.LimitReader(answer.Body, 4096))
	return errors.New(strings.TrimSpace(string(text)))
}

// LastLines returns the last lines of the node's log, indented.
func (n *Node) LastLines(count int) string {
	text, err := os.ReadFile(n.Log)
	if err != nil {
		return "    " + err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	return "    " + strings.Join(lines[max(0, len(lines)-count):], "\n    ")
}

package diarchy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/member"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/base/system/loopback"
	"github.com/diarchy/diarchy/internal/base/text/display"
	"github.com/diarchy/diarchy/internal/protocol/lifeline"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
	"github.com/prometheus/client_golang/prometheus"
)

// Config configures a node. Name, Dir and Machines must be set.
type Config struct {
	// Name identifies the node. It must be unique in the cluster.
	Name string
	// Dir is a directory for this node's data alone. It is created if needed.
	Dir string
	// Machines maps names to the state machines that groups can run. It must be the same
	// on every node.
	Machines map[string]fsm.Factory

	// Gossip is the "host:port" for gossip, by which nodes find each other. The default is
	// 127.0.0.1:7946. Port 0 takes a free port: see Node.Addr.
	Gossip string
	// Peer is the "host:port" for all other traffic between nodes. The default is a free
	// port on Gossip's host. The other nodes learn the port by gossip.
	Peer string
	// Join lists gossip addresses of other nodes. The node keeps trying them until it reaches
	// another node; one live node is enough. The list may contain the node's own address, so
	// that all nodes can use the same list.
	Join []string
	// Nodes is how many nodes form the cluster; it must be the same on every node. If it is
	// 0, the node joins an existing cluster, or forms a cluster of one if Join is empty.
	Nodes int

	// TLS is required for addresses that are not loopback. Insecure turns this
	// requirement off: then everyone who can reach the node can also write.
	TLS      TLS
	Insecure bool
	// GossipKeyFile has the keys that encrypt gossip, one a line. 'diarchy keygen' creates
	// a key. The file is reloaded when it changes.
	GossipKeyFile string

	// Engines are offered to groups in addition to "raft" and "vsr".
	Engines map[string]engine.Driver
	// Logger is slog.Default() if nil.
	Logger *slog.Logger
	// Metrics may be nil. Several nodes in one process need a registerer each: see
	// [prometheus.WrapRegistererWith].
	Metrics prometheus.Registerer
}

// TLS names PEM files: the certificate authority of all nodes, and this node's
// certificate and key. 'diarchy tls' creates these files. The node reloads them when they change.
type TLS struct {
	CAFile, CertFile, KeyFile string
}

const (
	defaultGossip = "127.0.0.1:7946"
	// closeWithin bounds Close. drainWithin bounds how long Close waits for calls in
	// progress.
	closeWithin = 30 * time.Second
	drainWithin = 5 * time.Second
)

// Node is this process's node of a cluster. It is safe for concurrent use.
type Node struct {
	cfg    Config
	member *member.Member
	close  func() error
	// The context "closing" ends when Close begins. The context "retrying" ends when calls in
	// progress must stop their retries.
	closing, retrying context.Context
	end, endRetries   context.CancelFunc
	lines             lifeline.Set

	mu     sync.Mutex
	calls  sync.WaitGroup // Add is called only under mu, and not after Close has begun
	groups map[string]*group
}

// Open starts a node. It does not wait for other nodes, so a program can open several nodes one
// after the other. ctx bounds only Open itself. A node that turns out to be a copy of one that runs logs that, and closes.
func Open(ctx context.Context, c Config) (*Node, error) {
	conf, err := c.member()
	if err != nil {
		return nil, c.secrets().HideIn(fmt.Errorf("open node %q: %w", c.Name, err))
	}
	n := &Node{cfg: c, groups: map[string]*group{}}
	n.close = sync.OnceValue(n.shut)
	n.closing, n.end = context.WithCancel(context.Background())
	n.retrying, n.endRetries = context.WithCancel(context.Background())
	failed, fail := context.WithCancelCause(context.Background())
	conf.Node.Fail = fail
	if n.member, err = member.Open(ctx, conf); err != nil {
		return nil, fmt.Errorf("open node %q: %w", c.Name, err)
	}
	if err := n.member.Join(); err != nil {
		return nil, errors.Join(fmt.Errorf("open node %q: %w", c.Name, err), n.Close())
	}
	context.AfterFunc(failed, func() { _ = n.Close() }) // the program's own Close gets the same result
	return n, nil
}

// member checks the configuration, sets defaults and returns the configuration of package
// member.
func (c *Config) member() (conf member.Config, err error) {
	c.Gossip = cmp.Or(c.Gossip, defaultGossip)
	host, _, err := net.SplitHostPort(c.Gossip)
	if err != nil {
		return conf, fmt.Errorf("Config.Gossip = %q: expected \"host:port\"", c.Gossip)
	}
	c.Peer = cmp.Or(c.Peer, net.JoinHostPort(host, "0"))
	c.Logger = cmp.Or(c.Logger, slog.Default())
	if c.Nodes == 0 && len(c.Join) == 0 {
		c.Nodes = 1
	}
	if err := c.check(); err != nil {
		return conf, err
	}
	conf = member.Config{
		Node: framework.NodeConfig{
			Name: c.Name, DataDir: c.Dir, Machines: c.machine, GossipAddr: c.Gossip, Logger: c.Logger, Metrics: c.Metrics,
			Engines: map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()},
		},
		Gossip: discovery.Config{Bind: c.Gossip, Join: c.Join, KeyFile: c.GossipKeyFile, Timing: discovery.LAN()},
		Expect: c.Nodes, Listen: c.listen,
	}
	maps.Copy(conf.Node.Engines, c.Engines)
	if loopback.Addr(c.Gossip) {
		conf.Gossip.Timing = discovery.Local()
	}
	if !loopback.Addr(c.Gossip) && c.GossipKeyFile == "" {
		c.Logger.Warn("gossip is beyond loopback without Config.GossipKeyFile: whoever reaches the port can list the nodes, join the pool, and report nodes as failed")
	}
	if _, err = discovery.LoadKeys("", c.GossipKeyFile); err != nil {
		return conf, fmt.Errorf("Config.GossipKeyFile: %w", err)
	}
	if c.TLS != (TLS{}) {
		files := certs.Files{CA: c.TLS.CAFile, Cert: c.TLS.CertFile, Key: c.TLS.KeyFile}
		if conf.Certs, err = certs.LoadNode(files, c.Name, c.Logger); err != nil {
			return conf, fmt.Errorf("Config.TLS: %w", err)
		}
	}
	return conf, nil
}

// secrets returns the keys that were given in place of their files, and passwords in addresses.
func (c *Config) secrets() *display.Secrets {
	s := new(display.Secrets)
	s.AddFileName(c.GossipKeyFile)
	s.AddFileName(c.TLS.KeyFile)
	s.Add(strings.Join(append([]string{c.Gossip, c.Peer, c.TLS.CAFile, c.TLS.CertFile}, c.Join...), "\n"))
	return s
}

func (c *Config) listen(ctx context.Context) (net.Listener, error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", c.Peer)
	if err != nil {
		return nil, fmt.Errorf("listen for other nodes: %w: give Config.Peer a free port of this machine", err)
	}
	return l, nil
}

func (c *Config) check() error {
	if err := service.ValidName(c.Name); err != nil {
		return fmt.Errorf("Config.Name: %w", err)
	}
	if c.Dir == "" {
		return errors.New("Config.Dir is not set: expected a directory of this node's own")
	}
	if len(c.Machines) == 0 {
		return errors.New("Config.Machines is empty: expected the state machines that groups run, by name")
	}
	for _, addr := range c.Join {
		if _, err := discovery.ParseSource(addr); err != nil {
			return fmt.Errorf("Config.Join: %w", err)
		}
	}
	for name, addr := range map[string]string{"Config.Gossip": c.Gossip, "Config.Peer": c.Peer} {
		if !loopback.Addr(addr) && c.TLS == (TLS{}) && !c.Insecure {
			return fmt.Errorf("%s = %q is beyond loopback without TLS: set Config.TLS, or Insecure on a network where everyone may write", name, addr)
		}
	}
	return nil
}

// builtin is the prefix for machines that run within the node's process. The catalogue,
// which all nodes share, stores a machine's name with this prefix.
const builtin = "builtin:"

// machine implements framework.NodeConfig.Machines.
func (c *Config) machine(_, machine string) (fsm.Factory, error) {
	if f := c.Machines[strings.TrimPrefix(machine, builtin)]; f != nil {
		return f, nil
	}
	return nil, fmt.Errorf("Config.Machines does not have it: set GroupSpec.Machine to one of %s", strings.Join(slices.Sorted(maps.Keys(c.Machines)), ", "))
}

// Addr returns the node's gossip address, for Config.Join of other nodes.
func (n *Node) Addr() string {
	for _, m := range n.member.Members() {
		if m.Self {
			return m.GossipAddr
		}
	}
	return n.cfg.Gossip
}

// Framework returns the framework's node. That node offers status, membership changes,
// backups and upgrades, and is the [service.Service] with which package server serves
// clients in other processes.
func (n *Node) Framework() *framework.Node { return n.member.Node() }

// Close stops the node in order: calls in progress get their answers, unless those come later.
// Sessions are closed, leadership is handed over, and the other nodes are told. Close takes at
// most 30 seconds. The node can be opened again with the same Config.
func (n *Node) Close() error { return n.close() }

func (n *Node) shut() error {
	ctx, cancel := context.WithTimeout(context.Background(), closeWithin)
	defer cancel()
	n.mu.Lock()
	n.end()
	n.mu.Unlock()
	sessions := n.lines.End(failureOf(n.closed()))
	drained := make(chan struct{})
	go func() { n.calls.Wait(); close(drained) }()
	late := time.NewTimer(drainWithin)
	defer late.Stop()
	select {
	case <-drained:
	case <-late.C:
	}
	n.endRetries()
	n.closeSessions(ctx, sessions)
	err := n.member.Close(ctx)
	<-drained
	n.lines.Wait()
	return err
}

// enter registers a call, unless the node is closed. The caller must call n.calls.Done at
// the end of the call.
func (n *Node) enter() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closing.Err() != nil {
		return n.closed()
	}
	n.calls.Add(1)
	return nil
}

// untilClosing returns a context that also ends when Close begins.
func (n *Node) untilClosing(ctx context.Context) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	unhook := context.AfterFunc(n.closing, func() { cancel(n.closed()) })
	return ctx, func() { unhook(); cancel(nil) }
}

func (n *Node) closed() error {
	return engine.ErrStopped.Because("node %s has been closed", n.cfg.Name)
}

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

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/assembly"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/base/system/loopback"
	"github.com/diarchy/diarchy/internal/base/text/exception"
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
	// AdvertiseGossip and AdvertisePeer are the "host:port" at which other nodes reach these two ports, if that differs, as
	// behind NAT. The host may be a name. Gossip or Peer must then have a fixed port.
	AdvertiseGossip, AdvertisePeer string
	// Join lists gossip addresses of other nodes. The node keeps trying them until it reaches
	// another node; one live node is enough. The list may contain the node's own address, so
	// that all nodes can use the same list.
	Join []string
	// Nodes is how many nodes form the cluster; it must be the same on every node. If it is
	// 0, the node joins an existing cluster, or forms a cluster of one if Join is empty.
	Nodes int

	// Zone names what the node can fail together with, such as its rack. The replicas of a group are spread over zones.
	Zone string
	// ReplaceAfter is how long a node may be gone before its replicas move to other nodes; 0 waits for ever. Use the same
	// on every node.
	ReplaceAfter time.Duration
	// Timing suits the node to the distance between nodes. The default is for one data centre.
	Timing Timing

	// TLS and GossipKeyFile are required for addresses that are not loopback. Insecure turns this
	// requirement off: then everyone who can reach the node can also write.
	TLS      TLS
	Insecure bool
	// GossipKeyFile has the keys that encrypt gossip, one a line. 'diarchy keygen' creates
	// a key. The file is reloaded when it changes.
	GossipKeyFile string

	// Parts add a port for clients and commands, and backups.
	Parts []Part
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

// Timing has a node's timeouts. Use the same on every node.
type Timing struct {
	// Gossip is the network that gossip is tuned for: "lan", "wan" or "local". The default is "local" on loopback, and
	// otherwise "lan".
	Gossip string
	// Heartbeat and Election are the base timeouts of the node's replicas on every engine; 0 is the engine's own.
	Heartbeat, Election time.Duration
}

// A Part is something that a node has only if the program asks for it, so that other programs do not link it. Parts
// come from [github.com/diarchy/diarchy/embedded/clientport.New] and [github.com/diarchy/diarchy/embedded/backups.New].
// The node opens and closes them.
type Part = assembly.Addon

// drainWithin bounds how long Close waits for calls in progress.
const drainWithin = 5 * time.Second

// Node is this process's node of a cluster. It is safe for concurrent use.
type Node struct {
	cfg   Config
	parts *assembly.Node
	close func() error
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
	n := &Node{cfg: c, groups: map[string]*group{}}
	conf := n.cfg.settings()
	failed, fail := context.WithCancelCause(context.Background())
	if err := n.open(ctx, conf, fail); err != nil {
		return nil, conf.Secrets.HideIn(fmt.Errorf("open node %q: %w", c.Name, err))
	}
	n.close = sync.OnceValue(n.shut)
	n.closing, n.end = context.WithCancel(context.Background())
	n.retrying, n.endRetries = context.WithCancel(context.Background())
	context.AfterFunc(failed, func() {
		n.cfg.Logger.Error("the node closes", "err", context.Cause(failed))
		_ = n.Close() // the program's own Close gets the same result
	})
	return n, nil
}

// The method "open" checks the settings and assembles the node, both as an agent does.
func (n *Node) open(ctx context.Context, conf *config.Config, fail func(error)) error {
	c := &n.cfg
	checks, parts, err := assembly.Add(conf, c.Parts)
	if err != nil {
		return fmt.Errorf("Config.Parts: %w", err)
	}
	engines := map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()}
	maps.Copy(engines, c.Engines)
	problems := conf.Check(assembly.Known(engines, checks...))
	for _, w := range problems.Warnings() {
		c.Logger.Warn(w.Message)
	}
	if len(c.Machines) == 0 {
		problems.Add(config.Place{}, "Config.Machines is empty: expected the state machines that groups run, by name")
	}
	if err := slices.DeleteFunc(problems, func(p config.Problem) bool { return p.Warning }).Err(); err != nil {
		return err
	}
	if c.Metrics == nil && len(parts) > 0 {
		c.Metrics = prometheus.NewRegistry()
	}
	n.parts = &assembly.Node{Config: conf, Engines: engines, Machines: c.machine, Parts: parts, Log: c.Logger, Metrics: c.Metrics, Fail: fail}
	return n.parts.Open(ctx)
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
	for _, m := range n.parts.Member.Members() {
		if m.Self {
			return m.GossipAddr
		}
	}
	return n.cfg.Gossip
}

// Framework returns the framework's node. That node offers status, membership changes,
// backups and upgrades. It is also a Service for package server, if a program needs more of
// that than package clientport has.
func (n *Node) Framework() *framework.Node { return n.parts.Member.Node() }

// Close stops the node in order: calls in progress get their answers, unless those come later.
// Sessions are closed, leadership is handed over, and the other nodes are told. Close takes at
// most 30 seconds. The node can be opened again with the same Config.
func (n *Node) Close() error { return n.close() }

func (n *Node) shut() error {
	ctx, cancel := context.WithTimeout(context.Background(), assembly.CloseWithin)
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
	err := n.parts.Close(ctx)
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

// settings sets the defaults of c, and returns it in the form that an agent's configuration has.
func (c *Config) settings() *config.Config {
	c.Gossip = cmp.Or(c.Gossip, config.DefaultGossip)
	host, _, err := net.SplitHostPort(c.Gossip)
	if err != nil { // the check reports that, and should not report Peer too
		host = "127.0.0.1"
	}
	c.Peer = cmp.Or(c.Peer, net.JoinHostPort(host, "0"))
	c.Logger = exception.Hide(cmp.Or(c.Logger, slog.Default()))
	if c.Nodes == 0 && len(c.Join) == 0 {
		c.Nodes = 1
	}
	s := config.New()
	if loopback.Addr(cmp.Or(c.AdvertiseGossip, c.Gossip)) {
		s.Gossip.Timing = "local"
	}
	s.Embedded, s.Fields = true, maps.Clone(fields)
	s.Name, s.DataDir, s.Zone, s.ReplaceAfter = c.Name, c.Dir, c.Zone, c.ReplaceAfter
	s.Gossip = config.Gossip{
		Listener: config.Listener{Bind: c.Gossip, Advertise: c.AdvertiseGossip},
		Join:     c.Join, BootstrapExpect: c.Nodes, EncryptFile: c.GossipKeyFile, Timing: cmp.Or(c.Timing.Gossip, s.Gossip.Timing),
	}
	s.Peer, s.Client = config.Listener{Bind: c.Peer, Advertise: c.AdvertisePeer}, config.Client{}
	s.Timing = config.Timing{Heartbeat: c.Timing.Heartbeat, Election: c.Timing.Election}
	s.TLS, s.Insecure = config.TLS{CAFile: c.TLS.CAFile, CertFile: c.TLS.CertFile, KeyFile: c.TLS.KeyFile}, c.Insecure
	mayHaveSecrets := []string{c.Gossip, c.Peer, c.AdvertiseGossip, c.AdvertisePeer, c.TLS.CAFile, c.TLS.CertFile}
	s.Secrets.Add(strings.Join(append(mayHaveSecrets, c.Join...), "\n"))
	return s
}

// fields has the name in Config of each setting that it has.
var fields = map[string]string{
	"name":                    "Config.Name",
	"data_dir":                "Config.Dir",
	"zone":                    "Config.Zone",
	"replace_after":           "Config.ReplaceAfter",
	"insecure":                "Config.Insecure",
	"gossip.bind":             "Config.Gossip",
	"gossip.advertise":        "Config.AdvertiseGossip",
	"gossip.join":             "Config.Join",
	"gossip.bootstrap_expect": "Config.Nodes",
	"gossip.encrypt_file":     "Config.GossipKeyFile",
	"gossip.timing":           "Config.Timing.Gossip",
	"peer.bind":               "Config.Peer",
	"peer.advertise":          "Config.AdvertisePeer",
	"timing.heartbeat":        "Config.Timing.Heartbeat",
	"timing.election":         "Config.Timing.Election",
	"tls":                     "Config.TLS",
	"tls.ca_file":             "Config.TLS.CAFile",
	"tls.cert_file":           "Config.TLS.CertFile",
	"tls.key_file":            "Config.TLS.KeyFile",
}

// WhileLeader calls run once for each term in which this node leads a group, and ends run's context when
// the node learns that the term is over. It waits for run to return before it calls it again. Open the
// group on this node first. WhileLeader returns an error when ctx ends or the node is closed, after run
// has returned.
//
// It is no [Lock]. A leader that is cut off or paused learns late that it was replaced, so two nodes may
// be in run at once, with different terms. Terms rise, so a resource that refuses a lower term than the
// highest it has seen is safe. They begin anew if the group is destroyed and created again.
// Work that must not be lost belongs into the machine's state, as in examples/queue.
func (n *Node) WhileLeader(ctx context.Context, group string, run func(ctx context.Context, term uint64)) error {
	n.mu.Lock()
	opened := n.groups[group] != nil
	n.mu.Unlock()
	if !opened {
		return engine.ErrNoSuchGroup.Because("node %s has not opened group %q: call OpenGroup first", n.cfg.Name, group)
	}
	ctx, release := n.untilClosing(ctx)
	defer release()
	for term := engine.Term(0); ; {
		term = n.Framework().AwaitLeading(ctx, group, term)
		switch {
		case n.closing.Err() != nil:
			return n.closed()
		case ctx.Err() != nil:
			return ctx.Err()
		case term != 0:
			n.lead(ctx, group, term, run)
		}
	}
}

var errLeadsNoMore = errors.New("this node no longer leads the group")

// lead calls run for one term.
func (n *Node) lead(ctx context.Context, group string, term engine.Term, run func(context.Context, uint64)) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		n.Framework().AwaitLeading(ctx, group, term)
		cancel(errLeadsNoMore)
	}()
	run(ctx, uint64(term))
}

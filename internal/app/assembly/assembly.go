// Package assembly puts a node together from its configuration, for an agent and for an embedded node alike. It checks the
// settings that every node has, starts the member, opens the further parts, and stops them all in order.
//
// It knows those parts only as a [Part], so a program links only the ones that it uses. Read this file first. check.go has
// the checks, stop.go the order of a stop, and addon.go the way in which an embedding program asks for a part.
package assembly

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/app/member"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/prometheus/client_golang/prometheus"
)

// A Part is what a node may have beside its member: the client port, or backups. No two of its methods run at once.
type Part interface {
	// Open is called when the replicas run, and before gossip does. After an error nothing of the part may be open.
	Open(context.Context, *Node) error
	// Drain ends the part's own work while the replicas hand over and stop. It is not called if the node fails to open.
	Drain(context.Context) error
	// Close ends the rest, before the member closes.
	Close(context.Context) error
}

// Node is a member and its parts. Set the fields up to Adjust, and call Open.
type Node struct {
	// Config must have passed [config.Config.Check] with the checks of [Known].
	Config   *config.Config
	Engines  map[string]engine.Driver
	Machines func(group, machine string) (fsm.Factory, error)
	Parts    []Part
	Log      *slog.Logger
	// Metrics may be nil if there are no parts. If it is also a [prometheus.Gatherer], the client port serves it.
	Metrics prometheus.Registerer
	// Leave makes the program stop the node, because it was drained or a client has asked for it. If Leave is nil, a
	// drained node runs on, and the client is refused. Fail says that the node must not run on. Neither may block.
	Leave func()
	Fail  func(error)
	// Listener opens a port; nil is TCP.
	Listener func(addr string) (net.Listener, error)
	// Adjust adds what has no setting, or what only an agent has. It may be nil.
	Adjust func(*member.Config)

	// Open sets these before it opens the parts. Certs is nil without TLS.
	Certs  *certs.Source
	Member *member.Member

	opened      []Part
	partMetrics registrations
}

// Open starts the node, which then forms or joins a cluster. ctx limits only the start. After an error nothing is open.
func (n *Node) Open(ctx context.Context) (err error) {
	if n.Config.TLS.Enabled() {
		if n.Certs, err = certificatesOf(n.Config, n.Log); err != nil {
			return err
		}
	}
	conf := n.memberConfig()
	if n.Member, err = member.Open(ctx, conf); err != nil {
		return err
	}
	if err := n.openParts(ctx); err != nil {
		ctx, cancel := context.WithTimeout(context.Background(), CloseWithin)
		defer cancel()
		return errors.Join(err, n.closeParts(ctx))
	}
	if conf.Node.FS == nil && hasWildcardPort(n.Config) { // on the real computer
		keeper := &addressKeeper{hostAddrs: config.HostAddrs}
		_ = keeper.Open(ctx, n) // last, so that a start that fails saves nothing
		n.opened = append(n.opened, keeper)
	}
	return nil
}

func (n *Node) openParts(ctx context.Context) error {
	n.partMetrics.Registerer = n.Metrics
	for _, p := range n.Parts {
		if err := p.Open(ctx, n); err != nil {
			return err
		}
		n.opened = append(n.opened, p)
	}
	return n.Member.Join()
}

func (n *Node) memberConfig() member.Config {
	c := n.Config
	conf := member.Config{
		Node: framework.NodeConfig{
			Name: c.Name, DataDir: c.DataDir, Engines: n.Engines, Machines: n.Machines, Leave: n.Leave, Fail: n.Fail,
			ManualUpgrade: c.ManualUpgrade, Zone: c.Zone, ReplaceAfter: c.ReplaceAfter, BalanceLeaders: c.BalanceLeaders,
			PeerAddr: c.Peer.Advertise, ClientAddr: c.Client.Advertise, GossipAddr: cmp.Or(c.Gossip.Advertise, c.Gossip.Bind),
			Heartbeat: c.Timing.Heartbeat, Election: c.Timing.Election,
			StallAfter: c.Timing.StallAfter, MachineStallAfter: c.Timing.MachineStallAfter,
			Snapshots: replica.SnapshotPolicy{Entries: c.Snapshots.Entries, Bytes: c.Snapshots.Bytes, BytesPerSec: c.Snapshots.BytesPerSec},
			Logger:    n.Log, Metrics: n.Metrics, SlowCommand: c.Log.SlowCommand,
		},
		Gossip: discovery.Config{
			Bind: c.Gossip.Bind, Advertise: c.Gossip.Advertise, Label: c.Gossip.Label, KeyFile: c.Gossip.EncryptFile, Join: c.Gossip.Join,
			Timing: timings[c.Gossip.Timing](), KeepsKey: c.NeedsGossipKey(),
		},
		Expect: c.Gossip.BootstrapExpect, Certs: n.Certs,
		Listen: func(ctx context.Context) (net.Listener, error) { return n.Listen(ctx, "peer.bind", c.Peer.Bind) },
	}
	if n.Adjust != nil {
		n.Adjust(&conf)
	}
	return conf
}

var timings = map[string]func() discovery.Timing{"lan": discovery.LAN, "wan": discovery.WAN, "local": discovery.Local}

// Listen opens a port. Its error says which setting to change.
func (n *Node) Listen(ctx context.Context, setting, addr string) (net.Listener, error) {
	if n.Listener != nil {
		return n.Listener(addr)
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("%s: %w: choose a free port on this machine, or stop the program that uses it", n.Config.Spell(setting), err)
	}
	return l, nil
}

// PartMetrics is where a part registers its metrics while it opens. They are removed when the node closes, so that it can
// open again with the same registry.
func (n *Node) PartMetrics() prometheus.Registerer { return &n.partMetrics }

// registrations remembers what was registered through it.
type registrations struct {
	prometheus.Registerer
	all []prometheus.Collector
}

// Register implements prometheus.Registerer.
func (r *registrations) Register(c prometheus.Collector) error {
	err := r.Registerer.Register(c)
	if err == nil {
		r.all = append(r.all, c)
	}
	return err
}

// MustRegister implements prometheus.Registerer.
func (r *registrations) MustRegister(cs ...prometheus.Collector) {
	r.Registerer.MustRegister(cs...)
	r.all = append(r.all, cs...)
}

func (r *registrations) undo() {
	for _, c := range r.all {
		r.Unregister(c)
	}
}

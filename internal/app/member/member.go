// Package member creates one node of a cluster from its parts: the connections, the
// framework's node, gossip, and the bootstrap that forms the cluster. The agent and the
// module's root package use it. The package serves no clients and contains no engine. Read
// this file first. gossip.go passes the members of the gossip pool to the node. secrets.go
// reports the node's keys and certificates. moves.go follows nodes to new addresses. twins.go
// looks for another process with this node's id.
package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/release"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// leaveWithin limits how long a node waits until the gossip pool knows that the node
// leaves. Without a limit it would wait for nodes that stop at the same time.
const leaveWithin = 2 * time.Second

// Config configures a member.
type Config struct {
	// Node configures the framework's node. Open sets ID, Streams, and the fields that report on gossip.
	Node framework.NodeConfig
	// Gossip configures the pool. If a field is also in Node, Join uses the value from Node.
	// Its Level is this release's, unless a test sets a lower one. Then it accepts other nodes with that level.
	Gossip discovery.Config
	// Expect is the number of nodes that form a new cluster. With 0 the node can only join an
	// existing cluster. ForceNew discards the node's promise from an earlier attempt to form
	// a cluster.
	Expect   int
	ForceNew bool
	// Listen opens the port for other nodes. It is called only after the data directory has
	// been checked. So a second process with the same directory gets an error about the
	// directory, not about the port. If Node.PeerAddr is empty, Open sets it to the
	// listener's address.
	Listen func(context.Context) (net.Listener, error)
	// Dial connects to another node's port; nil is TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Certs are for TLS between nodes; nil turns TLS off.
	Certs *certs.Source
	// Faults are injected into connections between nodes; nil injects none.
	Faults *streamnet.Faults
}

// Member is a node and its gossip. Open starts the node, and Join starts the gossip.
// Between the two calls, the caller can start a server for clients.
type Member struct {
	c       Config
	gossip  *gossip
	streams *streamnet.Net
	// Other goroutines may read node and boot before they are set.
	node atomic.Pointer[framework.Node]
	boot atomic.Pointer[discovery.Bootstrapper]
	// These are for service.NodeSecrets.
	lacksToken   atomic.Bool
	tokenFileErr atomic.Pointer[string]
	// expiry has the metrics for the expiry of the certificates.
	expiry []prometheus.Collector
	// These end followMoves and followConflicts, and wait for them. They are set before the pool is.
	stopMoves, stopConflicts func()
}

// Open starts the node and its replicas. The node finds no other nodes before Join.
func Open(ctx context.Context, c Config) (*Member, error) {
	m := &Member{c: c, gossip: newGossip()}
	if err := m.open(ctx); err != nil {
		if m.streams != nil {
			err = errors.Join(err, m.streams.Close())
		}
		m.unregisterExpiry()
		return nil, err
	}
	return m, nil
}

func (m *Member) open(ctx context.Context) (err error) {
	c := &m.c.Node
	if c.ID, err = framework.LoadNodeIDOn(c.FS, c.DataDir); err != nil {
		return err
	}
	l, err := m.c.Listen(ctx)
	if err != nil {
		return err
	}
	c.PeerAddr = cmp.Or(c.PeerAddr, l.Addr().String())
	if at, ok := l.Addr().(*net.TCPAddr); ok {
		m.c.Gossip.PeerBound = at.AddrPort().Addr()
	}
	c.Version = cmp.Or(c.Version, release.This().String())
	s := streamnet.Config{
		Self: c.ID, Name: c.Name, Cluster: m.cluster, Listener: l, Dial: m.c.Dial, Resolve: m.gossip.resolve,
		NameOf: m.gossip.nameOf, CheckRelease: m.gossip.checkRelease, Logger: c.Logger, Metrics: c.Metrics, Faults: m.c.Faults,
	}
	if m.c.Certs != nil {
		s.TLS = &streamnet.TLS{Server: m.c.Certs.PeerServer(), Client: m.c.Certs.PeerClient()}
	}
	if m.streams, err = streamnet.New(s); err != nil {
		return errors.Join(err, l.Close())
	}
	if err := m.registerExpiry(); err != nil {
		return err
	}
	c.Streams, c.Secrets = m.streams, m.secrets
	c.Members, c.Strangers, c.MembersChanged = m.gossip.members, m.gossip.strangers, m.gossip.changed
	c.SecondCluster, c.NameProblems, c.Outdated = m.gossip.secondCluster, m.gossip.nameProblems, m.gossip.outdated
	c.Missing, c.AwaitsSources = m.gossip.missing, m.gossip.awaitsSources
	if c.FS == nil { // a node on another file system is not on the real computer
		c.OpenFiles, c.Memory = openFiles, memory
	}
	node, err := framework.OpenNode(ctx, *c)
	if err == nil {
		m.node.Store(node)
	}
	return err
}

// cluster returns the id of the node's cluster, or zero if it has none yet. Each handshake
// with another node calls it.
func (m *Member) cluster() engine.UUID {
	if n := m.Node(); n != nil {
		return n.Cluster()
	}
	return engine.UUID{}
}

// Node returns the framework's node.
func (m *Member) Node() *framework.Node { return m.node.Load() }

// Pool returns the gossip pool; nil before Join.
func (m *Member) Pool() *discovery.Pool { return m.gossip.get() }

// Members returns the nodes that gossip knows.
func (m *Member) Members() []service.NodeInfo { return m.gossip.members() }

// Join starts gossip, and the attempt to form or join a cluster. It does not wait for the
// result: see Formed. After an error the member can only be closed.
func (m *Member) Join() error {
	n, g := &m.c.Node, m.c.Gossip
	g.Name, g.ID, g.Cluster, g.DataDir, g.FS = n.Name, n.ID, m.cluster(), n.DataDir, n.FS
	g.PeerAddr, g.ClientAddr, g.Version, g.Level = n.PeerAddr, n.ClientAddr, n.Version, cmp.Or(g.Level, level.Max)
	g.LevelMin = min(g.Level, level.Previous)
	g.Logger, g.Metrics = n.Logger, n.Metrics
	pool, err := discovery.Start(g)
	if err != nil {
		return fmt.Errorf("gossip: %w", err)
	}
	m.stopMoves = notify.Go(context.Background(), func(ctx context.Context) { m.followMoves(ctx, pool) })
	m.stopConflicts = notify.Go(context.Background(), func(ctx context.Context) { m.followConflicts(ctx, pool) })
	m.gossip.set(pool)
	boot, err := discovery.StartBootstrap(discovery.BootstrapConfig{
		Pool: pool, ID: n.ID, Dir: n.DataDir, FS: n.FS, Expect: m.c.Expect, Cluster: g.Cluster, ForceNew: m.c.ForceNew,
		Settle: g.Timing.Settle, Listed: pool.Listed, FoundWithin: pool.FoundWithin(),
		Form: m.Node().Form, Join: m.Node().Join, Logger: n.Logger,
	})
	if err != nil {
		return fmt.Errorf("form a cluster: %w", err)
	}
	m.boot.Store(boot)
	return nil
}

// Formed returns a channel that is closed once the node belongs to a cluster. Call it
// after Join.
func (m *Member) Formed() <-chan struct{} { return m.boot.Load().Done() }

// Missing returns the reasons why the node does not take part in a cluster yet, or nil if
// it does.
func (m *Member) Missing() []string {
	boot := m.boot.Load()
	if boot == nil {
		return []string{"gossip does not run yet"}
	}
	s := boot.Status()
	switch {
	case s.Phase == discovery.PhaseFormed:
		return m.refused()
	case len(m.gossip.outdated()) > 0:
		return []string{"this node forms or joins no cluster while it finds nodes whose release is too old"}
	case s.Complaint != "":
		return []string{s.Complaint}
	case s.Waiting != "":
		return append([]string{s.Waiting}, m.mismatchedNodes()...)
	}
	return append([]string{"no cluster has been formed yet"}, m.mismatchedNodes()...)
}

// refused returns the reason if the cluster does not accept this node: the node's name is
// taken, or the node's release is too old.
func (m *Member) refused() []string {
	now, cancel := context.WithCancel(context.Background())
	cancel()
	if err := m.Node().AwaitRegistered(now); err != nil && engine.AsError(err).Code == engine.CodeConflict {
		return []string{"the cluster refuses this node: " + err.Error()}
	}
	return nil
}

// mismatchedNodes lists the nodes whose settings, such as the gossip key, do not match the
// settings of this node. This node cannot join them until the settings match.
func (m *Member) mismatchedNodes() []string {
	var out []string
	for _, t := range m.Pool().JoinStatus().Tries {
		if t.Misfit {
			out = append(out, t.Addr+" cannot be joined: "+t.Err)
		}
	}
	return out
}

// Close transfers the node's leaderships and finishes accepted requests. Both need the
// other nodes, so Close leaves the gossip pool only afterwards. If ctx ends first,
// everything stops at once.
func (m *Member) Close(ctx context.Context) error {
	if boot := m.boot.Load(); boot != nil {
		boot.Close()
	}
	defer m.unregisterExpiry()
	return errors.Join(m.Node().Close(ctx), m.leave(ctx), m.streams.Close())
}

func (m *Member) leave(ctx context.Context) error {
	pool := m.Pool()
	if pool == nil {
		return nil
	}
	m.stopMoves()
	m.stopConflicts()
	ctx, cancel := context.WithTimeout(ctx, leaveWithin)
	defer cancel()
	if err := pool.Leave(ctx); err != nil && m.c.Node.Logger != nil {
		m.c.Node.Logger.Warn("left the gossip pool, but other nodes may not have heard of it", "err", err)
	}
	return pool.Close()
}

// Package agent runs one whole node from its configuration: certificates, metrics, traces,
// plugins, the node with its gossip, the client port, scheduled backups and the configured
// groups. It has no flags, no signals and no engines; cmd/cli adds those. A process may
// run several agents.
//
// Read this file first. parts.go opens the parts, and leaves those that an embedded node may
// have too to package assembly. check.go finds the settings at which they would fail.
package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/app/assembly"
	"github.com/diarchy/diarchy/internal/app/backupjobs"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/app/member"
	"github.com/diarchy/diarchy/internal/app/port"
	"github.com/diarchy/diarchy/internal/app/tracing"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/release"
	"github.com/diarchy/diarchy/plugins"
	"github.com/prometheus/client_golang/prometheus"
)

// Options are the arguments of [Start].
type Options struct {
	// Config must have passed [config.Config.Check] with [Program.Known].
	Config *config.Config
	// Warnings are the warnings of that check. They go to the log.
	Warnings config.Problems
	Program  Program
	// Log gets the log, with the configured level and format. If it blocks, lines are queued and then dropped.
	// If package log writes to it too, its lines go through that queue from then on.
	Log io.Writer
	// LogsExceptions keeps the texts of state machines' exceptions in the log, although they may quote commands.
	LogsExceptions bool
	// ForceNew makes the node forget an unfinished attempt to form a new cluster.
	ForceNew bool
	// Faults is nil except in tests and comparisons.
	Faults *Faults
	// DebugSocket is empty except in 'diarchy dev'. It makes the configured groups attach to a
	// plugin under a debugger (plugins.Attacher). No setting leads here.
	DebugSocket string
	// Simulated is nil on a real computer.
	Simulated *Simulated
}

// Simulated puts a node on a simulated computer. It then keeps no audit log, and must have no
// plugins, certificates or scheduled backups, which all need real files.
type Simulated struct {
	// Listen opens the ports for nodes and for clients.
	Listen func(addr string) (net.Listener, error)
	// Adjust gives the node the computer's disk, the rest of its network, and its clock. It
	// may also change the constants that have no setting.
	Adjust func(*member.Config)
	// AdminToken stands for the content of client.token_file.
	AdminToken string
	// BudgetBytes is server.Config.BudgetBytes.
	BudgetBytes int
	// Archive, if set, gets a continuous backup at ArchivePace.
	Archive     archive.Store
	ArchivePace archive.Pace
}

// Faults lets the caller break a node's network, disk and clock. Each field may be nil.
type Faults struct {
	Links *streamnet.Faults
	Disk  *engine.DiskFaults
	// Gossip returns the direction in which gossip with an address is cut.
	Gossip func(addr string) streamnet.Direction
	// GossipDelay returns how long gossip takes to an address.
	GossipDelay func(addr string) time.Duration
	// Now is the node's clock.
	Now func() time.Time
}

// Agent is one running node. Its parts are closed in the reverse order of opening, also if
// a later part fails to open.
type Agent struct {
	c         *config.Config
	program   Program
	forceNew  bool
	faults    *Faults
	simulated *Simulated
	attacher  *plugins.Attacher // nil unless a plugin is debugged

	log     *slog.Logger
	level   slog.LevelVar
	queue   logQueue
	recent  recentLog
	metrics *prometheus.Registry
	tracer  *tracing.Tracer // nil if the environment asks for no traces
	host    *plugins.Host
	node    *assembly.Node
	port    port.Port
	backups backupjobs.Jobs
	// pendingGroups has the configured groups that do not exist yet, each with the reason
	// why.
	pendingGroups sync.Map
	// refusedGroups has the value for service.NodeInfo.RefusedGroups.
	refusedGroups atomic.Pointer[[]string]
	// undo has the functions that close the open parts. They run in reverse order.
	undo []func(context.Context) error

	// The first reason to stop sets failure and closes done. Later reasons are ignored.
	ending  sync.Once
	done    chan struct{}
	failure error
}

// closeGrace is how long Close still waits after assembly.CloseWithin. Then it returns, even if parts
// are still open.
const closeGrace = 5 * time.Second

// Start starts a node, and returns when its ports are open. The node then forms or joins a
// cluster, and creates the configured groups. ctx limits only the start. If any part fails to
// open, Start closes the parts that are already open.
func Start(ctx context.Context, o Options) (*Agent, error) {
	a := &Agent{c: o.Config, program: o.Program, forceNew: o.ForceNew, faults: o.Faults, simulated: o.Simulated, done: make(chan struct{})}
	a.openLog(o.Log, o.LogsExceptions)
	if o.DebugSocket != "" {
		var err error
		if a.attacher, err = plugins.NewAttacher(o.DebugSocket); err != nil {
			return nil, err
		}
	}
	a.logStart(o.Warnings)
	a.hideFromPlugins(a.c)
	for _, g := range a.c.Groups {
		a.pendingGroups.Store(g.Name, "waiting for the cluster to form")
	}
	for _, part := range []func(context.Context) error{a.openMetrics, a.openTracer, a.openPlugins, a.openNode, a.openGroups} {
		if err := part(ctx); err != nil {
			err = errors.Join(err, a.closeParts())
			a.queue.flush()
			return nil, a.c.Secrets.HideIn(err)
		}
	}
	return a, nil
}

func (a *Agent) logStart(warnings config.Problems) {
	v := release.This()
	a.log.Info("starting the node", "node", a.c.Name, "version", v.Version, "commit", v.Commit, "go", runtime.Version())
	for _, w := range warnings {
		a.log.Warn(w.String())
	}
	if a.c.Insecure {
		a.log.Warn("insecure = true: anyone who can reach this node's ports has full control of it")
	}
	if a.faults != nil {
		a.log.Warn("fault injection is on: the parent process can break this node's network and disk")
	}
	if a.attacher != nil {
		a.log.Warn("debugging is on: the node waits for a plugin, which has no checksum and no deadlines", "socket", a.attacher.Socket())
	}
}

// hideFromPlugins protects this process before the first plugin starts.
func (a *Agent) hideFromPlugins(c *config.Config) {
	if len(c.Plugins) == 0 && c.Deploy.SignersFile == "" {
		return
	}
	if err := keepPrivate(); err != nil {
		a.log.Warn("plugins that run as the node's user can read its environment and memory", "err", err)
	}
}

// ID returns the node's id.
func (a *Agent) ID() engine.NodeID { return a.node.Member.Node().ID() }

// Node returns the framework's node.
func (a *Agent) Node() *framework.Node { return a.node.Member.Node() }

// Metrics returns what the node's /metrics shows.
func (a *Agent) Metrics() prometheus.Gatherer { return a.metrics }

// Logger returns the node's logger.
func (a *Agent) Logger() *slog.Logger { return a.log }

// Done returns a channel that is closed when the node must stop: a client has asked it to
// leave, or a part has failed. The node runs on until the caller calls [Agent.Close].
func (a *Agent) Done() <-chan struct{} { return a.done }

// Err returns the failure that closed [Agent.Done], or nil if there is none.
func (a *Agent) Err() error {
	select {
	case <-a.done:
		return a.failure
	default:
		return nil
	}
}

func (a *Agent) end(failure error) {
	a.ending.Do(func() {
		a.failure = failure
		close(a.done)
	})
}

func (a *Agent) askToLeave() {
	a.ending.Do(func() {
		a.log.Info("stopping gracefully: a client asked this node to leave")
		close(a.done)
	})
}

// Reload applies the settings that can change while the node runs. c must have been checked
// like [Options.Config]. If a setting cannot be applied, Reload logs why and keeps the previous
// value. Do not call it during another Reload, or during or after Close.
func (a *Agent) Reload(c *config.Config) {
	if err := a.port.Reload(c.Client); err != nil {
		a.log.Error("the changed tokens are invalid; keeping the previous ones", "err", err)
	}
	if err := a.node.Member.Pool().SetKeyFile(c.Gossip.EncryptFile); err != nil {
		a.log.Error("the changed gossip keys are invalid; keeping the previous ones", "err", err)
	}
	a.hideFromPlugins(c)
	added, err := a.host.Add(specsOf(c.Plugins))
	if err != nil {
		a.log.Error("the added plugins are invalid; keeping the previous ones", "err", err)
	}
	if err := a.backups.Set(c.Backup); err != nil {
		a.log.Error("the changed backups are invalid; keeping the previous ones", "err", err)
	}
	a.level.Set(levelOf(c.Log.Level))
	a.log.Info("configuration reloaded: log level, tokens, gossip keys, backups and added plugins took effect, other changes need a restart",
		"log_level", c.Log.Level, "added_plugins", len(added))
}

// Close stops everything in order: refuse new requests, transfer leaderships, finish accepted
// requests, leave the gossip pool (see [assembly.Node.Close]). If a part hangs, Close gives up with an error and leaves
// that part and the remaining ones open. Call it once.
func (a *Agent) Close() error {
	defer a.queue.flush()
	closed := make(chan error, 1)
	go func() { closed <- a.closeParts() }()
	select {
	case err := <-closed:
		if err == nil {
			a.log.Info("stopped")
		}
		return err
	case <-time.After(assembly.CloseWithin + closeGrace): // a hung disk call does not end with its context
		return fmt.Errorf("gave up waiting for a graceful stop after %v; no acknowledged write is lost", assembly.CloseWithin+closeGrace)
	}
}

func (a *Agent) onClose(f func(context.Context) error) { a.undo = append(a.undo, f) }

func (a *Agent) closeParts() error {
	a.end(nil)
	ctx, cancel := context.WithTimeout(context.Background(), assembly.CloseWithin)
	defer cancel()
	var errs []error
	for _, undo := range slices.Backward(a.undo) {
		errs = append(errs, undo(ctx))
	}
	a.undo = nil
	return errors.Join(errs...)
}

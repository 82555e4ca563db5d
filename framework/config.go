package framework

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/storage"
	"github.com/prometheus/client_golang/prometheus"
)

// NodeConfig configures a node. ID, Name, Streams and Engines must be set. Zero in any
// other field means the default, given in brackets.
type NodeConfig struct {
	// ID is LoadNodeID(DataDir) or LoadNodeIDOn(FS, DataDir), or a random id for a node without
	// a directory.
	ID engine.NodeID
	// Name is the node's label, unique in the cluster.
	Name string
	// DataDir is a directory for this node alone; "" keeps nothing on disk (for tests).
	DataDir string
	// FS is the file system of DataDir (the real one). Tests give a memfs.FS, which can fail and
	// crash. The node's engines must then support engine.Config.FS, and its machines get no
	// directory (fsm.Dir).
	FS storage.FS
	// Streams carries all traffic between nodes. The caller owns it: Node.Close leaves it
	// open.
	Streams engine.Streams
	// Engines are the engine drivers, by the name that GroupSpec.Engine uses.
	Engines map[string]engine.Driver
	// Machines returns the factory for a machine, given the group's name and the machine's
	// name (as in GroupSpec.Machine).
	Machines func(group, machine string) (fsm.Factory, error)
	// Builtins has the NAME of every builtin:NAME that Machines knows. The node then gets no replica of a group with
	// another built-in machine. If it is empty, the node may get one: that stores and votes, and executes nothing.
	Builtins []string
	// Deploy adds the machines that are deployed to the cluster (see Node.PutProgram).
	Deploy DeployConfig

	// Members returns the nodes that gossip knows. This node may be one of them.
	// MembersChanged returns a channel that is closed when gossip reports a new node or a new
	// state of a node. Both may be nil.
	Members        func() []service.NodeInfo
	MembersChanged func() <-chan struct{}
	// Strangers returns the nodes of this cluster from which a conflict of names keeps this node apart.
	// Streams must reach them, and MembersChanged must tell of new ones. The node asks them whether its
	// groups were recovered without it. Strangers may be nil.
	Strangers func() []engine.NodeID
	// Missing returns the nodes that count as failed although Members does not list them, and whose last addresses
	// Streams has. MembersChanged must tell of changes. Missing may be nil.
	Missing func() []engine.NodeID
	// AwaitsSources reports whether the search for other nodes still waits for a first list of addresses, as from DNS. Until
	// then, the node does not give up on nodes that could tell it of a forced recovery. AwaitsSources may be nil.
	AwaitsSources func() bool
	// NameProblems returns the value for that field of service.NodeInfo. It may be nil.
	NameProblems func() []string
	// SecondCluster returns the value for that field of service.NodeInfo. It may be nil.
	SecondCluster func() []string
	// Outdated returns the value for that field of service.NodeInfo. It may be nil.
	Outdated func() []string
	// RefusedGroups returns the value for that field of service.NodeInfo. It may be nil.
	RefusedGroups func() []string
	// DroppedLogLines returns the value for that field of service.NodeInfo. It may be nil.
	DroppedLogLines func() int
	// Secrets describes this node's keys and certificates; may be nil.
	Secrets func() *service.NodeSecrets
	// OpenFiles returns how many file descriptors the process has open, and its limit (0 if
	// unknown). A node that is near its limit gets no new replicas. OpenFiles may be nil.
	OpenFiles func() (open, limit int)
	// Memory measures the room in the process's memory. While that is below its reserve, the node's
	// replicas stand aside, or their groups take only commands that free room. Calls do not overlap. If
	// Memory is nil, the node is never short of memory.
	Memory func() service.Room

	// SystemEngine is the system group's engine ("raft"), SystemOptions its settings.
	// SystemReplicas is how many of the founding nodes vote in the system group (5). A system group
	// that was founded with fewer than three voters grows to three, unless this is less on any node.
	SystemEngine   string
	SystemOptions  map[string]string
	SystemReplicas int

	// These addresses and the version are published to the other nodes.
	PeerAddr, ClientAddr, GossipAddr, Version string

	// Heartbeat and Election are the engines' timeouts; zero means each engine's own
	// default.
	Heartbeat, Election           time.Duration
	StallAfter, MachineStallAfter time.Duration
	// DiskFaults injects faults into everything that the engines store on this node; nil
	// injects none.
	DiskFaults *engine.DiskFaults
	Snapshots  replica.SnapshotPolicy
	Queues     replica.QueueLimits
	// ManualUpgrade keeps the cluster at its feature level after all nodes have been
	// upgraded, until FinishUpgrade is called. One node with this setting is enough.
	ManualUpgrade bool
	// Leave makes the program shut this node down. Leave is called once the node has been
	// drained, and must not block. If Leave is nil, the node keeps running, but no longer
	// belongs to the cluster.
	Leave func()
	// Fail is called once if the node must not run on, because it is a copy of another that runs. It must not block.
	// The node's replicas are closed by then or soon after, and the program should close the node. Fail may be nil.
	Fail func(error)
	// Zone names this node's rack or data centre: nodes in one zone can fail together. The
	// replicas of a group are spread over zones.
	Zone string
	// ReplaceAfter is how long a node may be gone before its replicas are moved to other
	// nodes; 0 waits for ever. ReplaceAfter needs Members. Only the setting of the node that
	// leads the system group counts, so use the same one on all nodes.
	ReplaceAfter time.Duration
	// BalanceLeaders makes this node hand over leaderships to members that lead fewer groups.
	BalanceLeaders bool
	// Tick is how often the node checks its state even if nothing has changed (1 s).
	Tick time.Duration
	// CallTimeout bounds short calls to other nodes (2 s).
	CallTimeout time.Duration
	// LeaderWait is how long a request waits for a group that has no leader (3 s).
	LeaderWait time.Duration

	// SlowCommand makes the node log the commands and reads of its clients that take at least
	// this long, with the time of each stage; 0 logs none.
	SlowCommand time.Duration
	// Trace is called when a command or read of a client begins. If it returns a function,
	// that function is called when the command or read has ended. Trace must be quick, and
	// may be nil.
	Trace func(ctx context.Context) func(CommandReport)

	// Now is this node's clock; nil means time.Now. Commands get their time from it, unless it is far from
	// the other nodes' clocks.
	Now     func() time.Time
	Logger  *slog.Logger
	Metrics prometheus.Registerer
}

func (c *NodeConfig) withDefaults() error {
	if _, err := engine.ParseUUID(string(c.ID)); err != nil {
		return fmt.Errorf("node id: %w", err)
	}
	if err := service.ValidName(c.Name); err != nil {
		return fmt.Errorf("node name: %w", err)
	}
	if c.Streams == nil || len(c.Engines) == 0 {
		return errors.New("a node needs Streams and Engines")
	}
	if c.Machines == nil {
		c.Machines = func(_, m string) (fsm.Factory, error) { return nil, fmt.Errorf("no machine is called %q", m) }
	}
	if c.SystemEngine == "" {
		c.SystemEngine = "raft"
	}
	if c.SystemReplicas <= 0 {
		c.SystemReplicas = 5
	}
	for p, d := range map[*time.Duration]time.Duration{&c.Tick: time.Second, &c.CallTimeout: 2 * time.Second, &c.LeaderWait: 3 * time.Second, &c.Deploy.Grace: 30 * time.Minute} {
		if *p <= 0 {
			*p = d
		}
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Fail == nil {
		c.Fail = func(error) {}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

// driver finds a group's engine. The error lists the engines that the node has.
func (c *NodeConfig) driver(group, name string) (engine.Driver, error) {
	if d, ok := c.Engines[name]; ok {
		return d, nil
	}
	return engine.Driver{}, engine.ErrInvalid.Because("group %q: engine %q is not known here: expected one of %s, the engines of node %s",
		group, name, strings.Join(slices.Sorted(maps.Keys(c.Engines)), ", "), c.Name)
}

// checkEngine validates a group's settings, and those of its engine.
func (c *NodeConfig) checkEngine(spec service.GroupSpec) error {
	if err := spec.Validate(); err != nil {
		return err
	}
	driver, err := c.driver(spec.Name, spec.Engine)
	if err != nil {
		return err
	}
	return spec.CheckEngine(driver, c.Heartbeat, c.Election)
}

// The timeouts of operators' requests without a deadline. The longer one is for those that copy a state.
const (
	changeTimeout  = time.Minute
	replaceTimeout = 10 * time.Minute
)

// DeployConfig lets a node run deployed programs. With the zero value it takes none.
type DeployConfig struct {
	// Signers returns the keys that the node allows now. Start starts a machine from a bundle, whose file it must
	// check before it runs. Both are called concurrently, and both or neither must be set. Start's context has the
	// directories that the machine needs, so that Start can confine it, as plugins.Spec.Confinement does.
	Signers func() (programs.Signers, error)
	Start   func(ctx context.Context, group string, b programs.Bundle) (fsm.Machine, error)
	// Grace is how long a program stays after it was last needed: first in the catalogue, and then on the disk
	// (30 min). It must be longer than a deploy takes.
	Grace time.Duration
}

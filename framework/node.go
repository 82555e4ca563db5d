package framework

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/notify"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/singleflight"
)

// NodeConfig configures a node. ID, Name, Streams and Engines must be set. Zero in any
// other field means the default, given in brackets.
type NodeConfig struct {
	// ID is LoadNodeID(DataDir), or a random id for a node without a directory.
	ID engine.NodeID
	// Name is the node's label, unique in the cluster.
	Name string
	// DataDir is a directory for this node alone; "" keeps nothing on disk (for tests).
	DataDir string
	// Streams carries all traffic between nodes. The caller owns it: Node.Close leaves it
	// open.
	Streams engine.Streams
	// Engines are the engine drivers, by the name that GroupSpec.Engine uses.
	Engines map[string]engine.Driver
	// Machines returns the factory for a machine, given the group's name and the machine's
	// name (as in GroupSpec.Machine).
	Machines func(group, machine string) (fsm.Factory, error)

	// Members returns the nodes that gossip knows. This node may be one of them.
	// MembersChanged returns a channel that is closed when gossip reports a new node or a new
	// state of a node. Both may be nil.
	Members        func() []service.NodeInfo
	MembersChanged func() <-chan struct{}
	// Secrets describes this node's keys and certificates; may be nil.
	Secrets func() *service.NodeSecrets

	// SystemEngine is the system group's engine ("raft"), SystemOptions its settings.
	// SystemReplicas is how many of the founding nodes vote in the system group (5).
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

	// Now is the clock for the time of commands; nil means time.Now.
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
	for p, d := range map[*time.Duration]time.Duration{&c.Tick: time.Second, &c.CallTimeout: 2 * time.Second, &c.LeaderWait: 3 * time.Second} {
		if *p <= 0 {
			*p = d
		}
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

// Node is one process's part in a cluster. It runs replicas of any number of groups and
// forwards requests for all other groups. It implements service.Service.
//
// Read this file first. The node's background loops are in node_form.go, node_view.go,
// node_poll.go, node_reconcile.go, node_level.go, node_heal.go and node_leaders.go.
// Requests are handled in node_service.go, node_reads.go, node_admin.go, node_members.go,
// node_status.go and node_backup.go, and reach their group's leader through node_route.go.
//
// Invariants:
//   - DataDir belongs to cfg.ID and, once record.Cluster is set, to that cluster alone;
//   - a replicaTable is never modified: a changed copy replaces it in the field "table". At
//     first only OpenNode does this, then only reconcile;
//   - each replica in "table" is running, being opened, or waiting to be opened again.
type Node struct {
	cfg     NodeConfig
	log     *slog.Logger
	lock    *dataLock
	peers   *peer.Pool
	server  *peer.Server
	views   *views
	changed *notify.Signal // notifies of changes of this node's replicas, cluster and registration
	polled  *polled
	router  *router
	absent  atomic.Pointer[map[engine.NodeID]bool] // the nodes that gossip counts as failed or as having left
	table   atomic.Pointer[replicaTable]

	followers followers
	slow      slowCommands
	viewTurn  atomic.Uint32
	// unregister removes the node's metrics.
	unregister func()
	leads      atomic.Int32       // how many groups this node led when pollPeers last checked all groups
	lookups    singleflight.Group // callers that want the newest catalogue share one fetch
	refreshed  time.Time          // when the catalogue was last fetched; accessed only by the functions that are passed to "lookups" for it

	ctx    context.Context // ends when Close begins
	cancel context.CancelFunc
	loops  sync.WaitGroup
	// serving ends when every replica has been closed. Until then, answers to accepted
	// requests still go out.
	serving     context.Context
	stopServing context.CancelFunc

	mu         sync.Mutex
	record     nodeRecord
	registered error // nil once the catalogue has this node, else the reason why not
	closed     chan struct{}
	closing    bool
	drained    bool // the node has left the catalogue for good
}

var _ service.Service = (*Node)(nil)

// replicaTable holds the replicas of this node.
type replicaTable struct {
	byID   map[engine.UUID]*hosted
	byName map[string]*hosted
}

// with returns a copy of the table. If the parameter "in" is true, the copy contains r,
// otherwise it does not.
func (t *replicaTable) with(r *hosted, in bool) *replicaTable {
	all := make([]*hosted, 0, len(t.byID)+1)
	for id, x := range t.byID {
		if id != r.id {
			all = append(all, x)
		}
	}
	if in {
		all = append(all, r)
	}
	return newReplicaTable(all)
}

func newReplicaTable(all []*hosted) *replicaTable {
	t := &replicaTable{byID: make(map[engine.UUID]*hosted, len(all)), byName: make(map[string]*hosted, len(all))}
	for _, r := range all {
		t.byID[r.id], t.byName[r.info().Name] = r, r
	}
	return t
}

// OpenNode starts a node. The replicas in its directory start even if the system group is down.
func OpenNode(ctx context.Context, c NodeConfig) (*Node, error) {
	if err := c.withDefaults(); err != nil {
		return nil, fmt.Errorf("open node: %w", err)
	}
	n := &Node{
		cfg: c, log: c.Logger.With("node", c.Name), views: newViews(), changed: notify.New(), polled: newPolled(),
		registered: engine.ErrNoQuorum.Because("this node has not been registered in the catalogue yet"), closed: make(chan struct{}),
	}
	n.table.Store(&replicaTable{})
	n.absent.Store(&map[engine.NodeID]bool{})
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.serving, n.stopServing = context.WithCancel(context.Background())
	limits := replica.GroupConfig{Queues: c.Queues}
	limits.WithDefaults()
	n.peers = peer.NewPool(c.Streams, peer.Limits{Ops: limits.Queues.Proposals, Bytes: limits.Queues.ProposalBytes})
	n.router = &router{node: n, self: c.ID, peers: n.peers, tick: c.Tick, leaderWait: c.LeaderWait, ctx: n.ctx}
	n.peers.Leads = n.currentLeader
	n.unregister = n.registerMetrics()
	records, err := n.openDataDir()
	if err == nil {
		n.server, err = peer.Serve(c.Streams, peerService{n: n}, n.log)
	}
	if err != nil {
		n.cancel()
		n.stopServing()
		n.peers.Close()
		n.unregister()
		n.lock.release()
		return nil, fmt.Errorf("open node %q: %w", c.Name, err)
	}
	n.startStored(records)
	for _, loop := range []func(context.Context){n.followCatalogue, n.followMembers, n.reconcile, n.pollPeers, n.followLevel, n.replaceGoneNodes, n.balanceLeaders} {
		n.loops.Add(1)
		go func() { defer n.loops.Done(); loop(n.ctx) }()
	}
	return n, nil
}

// openDataDir locks the data directory, checks that it belongs to this node and returns
// its replicas.
func (n *Node) openDataDir() ([]groupRecord, error) {
	n.record = nodeRecord{Format: dirFormat, ID: n.cfg.ID, Name: n.cfg.Name}
	dir := n.cfg.DataDir
	if dir == "" {
		return nil, nil
	}
	var err error
	if n.lock, err = lockDataDir(dir); err != nil {
		return nil, err
	}
	r, err := loadNodeRecord(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		r = nodeRecord{Format: dirFormat, ID: n.cfg.ID}
	case err != nil:
		return nil, err
	case r.ID != n.cfg.ID:
		return nil, engine.ErrConflict.Because("data directory %s belongs to node %s, and this is node %s: give each node a directory of its own", dir, r.ID, n.cfg.ID)
	}
	if err := r.checkName(dir, n.cfg.Name); err != nil {
		return nil, err
	}
	named := r.Name != ""
	r.Name = n.cfg.Name
	if path := filepath.Join(dir, nodeFile); !named || !copyIsEqual(path) {
		if err := writeWithCopy(path, r); err != nil && !named {
			return nil, err
		}
	}
	n.record = r
	return n.openRecords(n.loadView())
}

// ID is the node's id.
func (n *Node) ID() engine.NodeID { return n.cfg.ID }

// Cluster is the id of the node's cluster; zero until the node has formed or joined one.
func (n *Node) Cluster() engine.UUID {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.record.Cluster
}

func (n *Node) systemID() engine.UUID { return catalogue.SystemGroupID(n.Cluster()) }

// Self implements Service.
func (n *Node) Self() service.NodeInfo {
	info := service.NodeInfo{
		ID: n.cfg.ID, Name: n.cfg.Name, Status: "alive", PeerAddr: n.cfg.PeerAddr, ClientAddr: n.cfg.ClientAddr,
		GossipAddr: n.cfg.GossipAddr, Version: n.cfg.Version, Self: true, Cluster: n.Cluster(), Groups: []string{},
		Level: level.Max, DataLevel: n.level(), ManualUpgrade: n.cfg.ManualUpgrade,
	}
	for name := range n.table.Load().byName {
		info.Groups = append(info.Groups, name)
	}
	slices.Sort(info.Groups)
	if n.cfg.Secrets != nil {
		info.Secrets = n.cfg.Secrets()
	}
	return info
}

// Changed returns a channel that is closed at the next change of this node's replicas,
// cluster or registration.
func (n *Node) Changed() <-chan struct{} { return n.changed.Wait() }

func (n *Node) members() []service.NodeInfo {
	if n.cfg.Members == nil {
		return nil
	}
	return n.cfg.Members()
}

func (n *Node) replica(id engine.UUID) *hosted { return n.table.Load().byID[id] }

// start puts a replica in the table and runs it.
func (n *Node) start(record groupRecord) *hosted {
	r := n.newReplica(record)
	n.table.Store(n.table.Load().with(r, true))
	go r.run(n.ctx, func() {})
	n.changed.Raise()
	return r
}

// Close hands leadership over, finishes accepted requests and stops all replicas. If ctx
// ends earlier, everything that still runs is stopped at once. A second call waits for
// the first.
func (n *Node) Close(ctx context.Context) error {
	n.mu.Lock()
	if n.closing {
		n.mu.Unlock()
		<-n.closed
		return nil
	}
	n.closing = true
	n.mu.Unlock()
	defer close(n.closed)
	n.cancel()
	n.loops.Wait()
	replicas := n.table.Load().byID
	for _, r := range replicas {
		r.halt(ctx)
	}
	for _, r := range replicas {
		<-r.done
	}
	n.stopServing()
	n.server.Stop(ctx)
	n.peers.Close()
	n.unregister()
	n.lock.release()
	return nil
}

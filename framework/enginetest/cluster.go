package enginetest

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/lab/history"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/internal/testkit/planted"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
)

// cluster is a group under test, with its network, clients and checks.
type cluster struct {
	t       *testing.T
	s       Start
	driver  engine.Driver
	network *testnet.Network
	group   engine.GroupIdentity
	limits  service.Limits
	policy  replica.SnapshotPolicy
	queues  replica.QueueLimits
	// faultyMachine is the fault of the last replica's machine, if any; see divergence.go.
	faultyMachine string
	// clockAt, if not 0, is the time that every node's clock shows.
	clockAt atomic.Int64
	// skips is true if the group skips commands that throw. It is then at level.Skips.
	skips atomic.Bool

	mu         sync.Mutex
	nodes      []*node
	leaders    map[engine.Term]engine.NodeID
	violations []string // property violations seen while running
	acked      map[uint64]string
	sessions   atomic.Uint64 // how many the clients of load have got

	history  history.History
	watches  sync.WaitGroup
	loads    []func() int // each stops the clients of one call of load
	unusable bool         // true if the test case left the group unable to serve, on purpose
}

// node is one member of the group. It remains when its replica is stopped or restarted.
type node struct {
	c          *cluster
	id         engine.NodeID
	dir        string
	ledger     *ledger
	faults     *streamnet.Faults
	disk       *engine.DiskFaults
	skew       atomic.Int64    // how far the node's clock is ahead of real time, in nanoseconds
	first      []engine.Member // the group's first members; nil for a node that joins later
	g          *replica.Group  // nil while stopped
	lostMemory bool            // a restart in memory mode lost the node's state; see hasState
	streams    *streamnet.Net
	stop       context.CancelFunc
}

// within is how long a test waits for an expected event before it fails.
const within = 120 * time.Second

func newNetwork(s Start) *testnet.Network {
	if s.Real {
		return testnet.OverTCP()
	}
	return testnet.InMemory(memnet.Quality{Delay: 200 * time.Microsecond, Jitter: 100 * time.Microsecond})
}

// newCluster starts a group and waits until it serves. The given functions may change the
// cluster before anything runs.
func newCluster(t *testing.T, s Start, voters int, prepare ...func(*cluster)) *cluster {
	c := &cluster{
		t: t, s: s, driver: s.Driver, group: engine.GroupIdentity{ID: engine.UUID{0xee}, Name: "conformance"},
		network: newNetwork(s), leaders: map[engine.Term]engine.NodeID{}, acked: map[uint64]string{},
		policy: replica.SnapshotPolicy{Entries: 1 << 40, Bytes: 1 << 40},
	}
	for _, f := range prepare {
		f(c)
	}
	var first []engine.Member
	for i := range voters {
		first = append(first, engine.Member{ID: nodeID(i)})
	}
	for range voters {
		c.add(first)
	}
	if c.faultyMachine != "" {
		c.nodes[voters-1].ledger.secondMachine = c.faultyMachine
	}
	for _, n := range c.nodes {
		n.start()
	}
	c.leader()
	c.awaitCaughtUp() // every machine has started
	return c
}

func nodeID(i int) engine.NodeID { return engine.NodeID(fmt.Sprintf("node-%d", i+1)) }

// add creates one more node, without starting it.
func (c *cluster) add(first []engine.Member) *node {
	n := &node{
		c: c, id: nodeID(len(c.nodes)), ledger: newLedger(), faults: streamnet.NewFaults(), disk: engine.NewDiskFaults(), first: first,
		dir: filepath.Join(c.t.TempDir(), string(nodeID(len(c.nodes)))),
	}
	c.mu.Lock()
	c.nodes = append(c.nodes, n)
	c.mu.Unlock()
	if c.faultyMachine != "" {
		n.ledger.secondMachine = planted.Sound
	}
	return n
}

// start runs the node's replica, at a new address.
func (n *node) start() {
	n.c.t.Helper()
	if err := n.tryStart(); err != nil {
		n.c.t.Fatalf("%s: start: %v", n.id, err)
	}
}

// tryStart works like start, but returns an error if the replica refuses to start.
func (n *node) tryStart() error {
	c := n.c
	c.t.Helper()
	var err error
	if n.streams, err = c.network.Connect(n.id, n.faults); err != nil {
		c.t.Fatal(err)
	}
	g, err := replica.OpenGroup(context.Background(), replica.GroupConfig{
		Cluster: testnet.Cluster, Identity: c.group, Self: n.id, Dir: n.dir, Bootstrap: n.first,
		Engine: c.driver, EngineOptions: c.s.Options, Durability: c.s.Durability,
		Machine: n.ledger.factory, MachineName: "builtin:kv", Machines: n.ledger.version, Limits: c.limits, Streams: n.streams,
		Heartbeat: c.s.Heartbeat, Election: c.s.Election, Snapshots: c.policy, Queues: c.queues,
		PeerState: n.peerState, FetchPayload: c.fetchPayload, DiskFaults: n.disk, Logger: logger(c.t), Now: n.now,
		SkipsCrashes: c.skips.Load, ClusterLevel: c.level,
	})
	if err != nil {
		_ = n.streams.Close() // a synctest bubble cannot end while the node listens
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	n.stop = stop
	c.mu.Lock()
	n.g = g
	c.mu.Unlock()
	c.spawn(func() { c.watch(ctx, n.id, g) })
	return nil
}

// spawn runs f in a goroutine. f must return once the replicas have stopped: the case waits for that, also after a failure.
func (c *cluster) spawn(f func()) { c.watches.Go(guard(c.t, f)) }

// now returns the time by this node's clock.
func (n *node) now() time.Time {
	if at := n.c.clockAt.Load(); at != 0 {
		return time.Unix(0, at)
	}
	return time.Now().Add(time.Duration(n.skew.Load()))
}

// logger discards everything unless ENGINETEST_LOG=1 is in the environment.
func logger(t testing.TB) *slog.Logger {
	if os.Getenv("ENGINETEST_LOG") == "" {
		return nil
	}
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// crash stops a replica as if its process was killed: the other replicas lose contact with it
// before it can hand leadership over. The stopped replica's files remain. In memory mode,
// crash first waits until the group can survive the loss.
func (n *node) crash() {
	n.c.until("the group can do without "+string(n.id), func() bool { return n.c.canStop(n) })
	n.crashNow()
}

func (n *node) crashNow() {
	for _, o := range n.c.nodes {
		if o != n {
			n.cut(o)
		}
	}
	n.stopReplica(canceled())
	n.heal()
}

func canceled() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

// closeCleanly closes a replica normally, as an operator would.
func (n *node) closeCleanly() {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	n.stopReplica(ctx)
}

func (n *node) stopReplica(ctx context.Context) {
	n.c.mu.Lock()
	g := n.g
	n.g = nil
	n.c.mu.Unlock()
	if g == nil {
		return
	}
	n.lostMemory = n.c.s.Durability == memoryMode
	_ = g.Close(ctx) // after a crash the error does not matter
	n.stop()
	if err := n.streams.Close(); err != nil {
		n.c.t.Error(err)
	}
}

func (n *node) wipe() {
	if err := os.RemoveAll(n.dir); err != nil {
		n.c.t.Fatal(err)
	}
}

// cut blocks the traffic between two nodes, in both directions.
func (n *node) cut(o *node) {
	n.faults.Cut(o.id, streamnet.ToNode|streamnet.FromNode)
	o.faults.Cut(n.id, streamnet.ToNode|streamnet.FromNode)
}

func (n *node) cutTo(o *node) {
	n.faults.Cut(o.id, streamnet.ToNode)
	o.faults.Cut(n.id, streamnet.FromNode)
}

func (n *node) isolate() {
	for _, o := range n.c.nodes {
		if o != n {
			n.cut(o)
		}
	}
}

// heal removes every cut at this node.
func (n *node) heal() {
	for _, o := range n.c.nodes {
		n.faults.Heal(o.id)
		o.faults.Heal(n.id)
	}
}

func (c *cluster) healAll() {
	for _, n := range c.nodes {
		n.heal()
	}
}

// peerState returns the status of another node's replica. In a real node, framework.Node
// polls it.
func (n *node) peerState(id engine.NodeID) (service.ReplicaStatus, bool) {
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	for _, o := range n.c.nodes {
		if o.id == id && o.g != nil {
			s := o.g.Status()
			ahead := s.Clock.Sub(n.now())
			s.ClockAhead = &ahead
			return s, true
		}
	}
	return service.ReplicaStatus{}, false
}

func (c *cluster) fetchPayload(_ context.Context, from engine.NodeID, hash [32]byte) (io.ReadCloser, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range c.nodes {
		if n.id == from && n.g != nil {
			return n.g.OpenStaged(hash)
		}
	}
	return nil, engine.ErrNoSuchNode
}

// live returns the nodes whose replicas run.
func (c *cluster) live() []*node {
	var out []*node
	for _, n := range c.nodes {
		if n.g != nil {
			out = append(out, n)
		}
	}
	return out
}

// until waits until f returns true. It fails the test if that takes too long.
func (c *cluster) until(what string, f func() bool) {
	c.t.Helper()
	for end := time.Now().Add(within); !f(); {
		if time.Now().After(end) {
			c.t.Fatalf("not within %s: %s\n%s", within, what, c.describe())
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// sleep lets time pass, to show that something does not happen. If the test uses the real
// clock, long pauses are shortened. In a synctest bubble they take no time.
func (c *cluster) sleep(d time.Duration) {
	if enough := 3 * time.Second; c.s.Real && d > enough {
		d = enough + (d-enough)/20
	}
	time.Sleep(d)
}

func (c *cluster) describe() string {
	out := ""
	for _, n := range c.nodes {
		if n.g == nil {
			out += fmt.Sprintf("%s down\n", n.id)
			continue
		}
		s := n.g.Status()
		out += fmt.Sprintf("%s %s term %d leader %q commit %d last %d snapshot %d applied %d number %d machine %s %s %s %s members %v\n",
			n.id, s.Role, s.Term, s.Leader, s.Commit, s.Last, s.Snapshot, s.Applied, s.Number, s.Machine.State, s.Machine.Err, s.Warning, s.Err,
			n.g.EngineStatus().Membership)
	}
	return out
}

// leader waits for a leader that answers a linearizable read, and returns it. It ignores
// the given nodes.
func (c *cluster) leader(not ...*node) *node {
	c.t.Helper()
	var found *node
	c.until("a leader", func() bool {
		for _, n := range c.live() {
			if contains(not, n) || n.g.EngineStatus().Role != engine.RoleLeader {
				continue
			}
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			_, err := n.g.Query(ctx, service.ReadQuery{Data: getQuery("x")})
			cancel()
			if err == nil {
				found = n
				return true
			}
		}
		return false
	})
	return found
}

func contains(ns []*node, n *node) bool {
	for _, x := range ns {
		if x == n {
			return true
		}
	}
	return false
}

// follower returns a running voter that does not lead.
func (c *cluster) follower() *node {
	l := c.leader()
	m := l.g.EngineStatus().Membership
	for _, n := range c.live() {
		if v, ok := m.Find(n.id); ok && n != l && v.Suffrage == engine.Voter {
			return n
		}
	}
	c.t.Fatal("no follower")
	return nil
}

// awaitCaughtUp waits until the given nodes, or all running nodes, have caught up:
// their machines run and have executed as many commands as any other replica. A restore
// may leave the number of commands unchanged, but it always begins a new history. So
// the history must be the same as on the replica that is furthest ahead.
func (c *cluster) awaitCaughtUp(ns ...*node) {
	c.t.Helper()
	if len(ns) == 0 {
		ns = c.live()
	}
	c.until("all replicas have caught up", func() bool {
		var most uint64
		var furthest service.ReplicaStatus
		for _, n := range c.live() {
			s := n.g.Status()
			most = max(most, s.Number)
			if s.Applied >= furthest.Applied {
				furthest = s
			}
		}
		for _, n := range ns {
			if s := n.g.Status(); s.Number < most || s.History != furthest.History || s.Machine.State != "running" {
				return false
			}
		}
		return true
	})
}

// finish checks the properties that every cluster must have, and stops the cluster.
func (c *cluster) finish() {
	c.t.Helper()
	defer c.stopAndJudge()
	if !c.t.Failed() && !c.unusable {
		c.healAll()
		for _, n := range c.nodes {
			n.ledger.release()
		}
		c.leader()
		c.awaitCaughtUp(c.members()...)
		c.checkProperties()
	}
}

// stopAndJudge also runs if the cluster has not caught up, because a broken promise may be the reason.
func (c *cluster) stopAndJudge() {
	c.t.Helper()
	for _, n := range c.nodes {
		n.ledger.release()
		n.closeCleanly()
	}
	for _, stop := range c.loads { // a case that has failed has not stopped them
		stop()
	}
	c.watches.Wait()
	if !c.unusable {
		c.stateMachineSafety()
	}
	c.checkHistory()
	for _, f := range c.violations {
		c.t.Error(mark.Unsafe + f)
	}
}

// members returns the running nodes that are members of the group.
func (c *cluster) members() []*node {
	m := c.leader().g.EngineStatus().Membership
	var out []*node
	for _, n := range c.live() {
		if _, ok := m.Find(n.id); ok {
			out = append(out, n)
		}
	}
	return out
}

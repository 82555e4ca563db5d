package replica

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/cadence"
	"github.com/diarchy/diarchy/internal/node/replica/internal/inspect"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
	"github.com/diarchy/diarchy/internal/node/replica/internal/trial"
	"github.com/diarchy/diarchy/internal/node/replica/internal/turns"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/sharedlog"
	"github.com/prometheus/client_golang/prometheus"
)

// GroupConfig configures one replica of a group.
type GroupConfig struct {
	// Cluster is the id of the cluster that the group belongs to.
	Cluster  engine.UUID
	Identity engine.GroupIdentity
	Self     engine.NodeID
	// Dir is the replica's directory, made if absent; "" keeps everything in memory, also backups
	// that are being saved or restored.
	Dir string
	// FS is the file system that Dir is on; nil means storage.OS. On any other, machines get no
	// directory of their own.
	FS storage.FS
	// Bootstrap lists the first members of a new group; nil for a replica that joins one.
	Bootstrap []engine.Member
	Engine    engine.Driver
	// Era is the era that Bootstrap, Engine, Durability and EngineOptions are for; zero unless the group has
	// switched its engine. See eras.Era for the other three.
	Era                   service.Era
	EraMayEnd, OutsideEra bool
	NoTransfer            func() bool
	// MembersFrozen reports whether a switch is under way now, even if its engine does not run. It may be nil.
	MembersFrozen func() bool
	// Durability is "disk" or "memory". Gone reports whether gossip counts a node as gone.
	// Both are passed to the engine.
	Durability string
	Gone       func(engine.NodeID) bool
	// EngineOptions are passed to the engine unchanged.
	EngineOptions map[string]string
	// Machine creates the machine that the group started with. MachineName is that machine's
	// name in GroupSpec. Machines finds the machines of later upgrades; nil finds none.
	Machine     fsm.Factory
	MachineName string
	Machines    func(name string) (fsm.Factory, error)
	// Limits are those that the group was created with. WantLimits changes them.
	Limits service.Limits
	// FirstQuota is the quota that the group was created with, equal on all replicas; 0 for none.
	// See Group.WantQuota for later changes.
	FirstQuota int64
	// CreatedLevel is the cluster's feature level when the group was created; 0 means 1.
	// NodeLevel is this node's own feature level, which the engine gets. ClusterLevel
	// returns the cluster's present level, which the group adopts. If ClusterLevel is nil,
	// the group keeps its level.
	CreatedLevel int
	// RestoreFirst makes the replica refuse commands and reads until the group has had a restore.
	RestoreFirst bool
	// Recreated makes the numbers jump at the first command (numbers.go). It must be the same on all replicas.
	Recreated    bool
	NodeLevel    int
	ClusterLevel func() int
	Streams      engine.Streams
	Heartbeat    time.Duration
	Election     time.Duration
	Snapshots    SnapshotPolicy
	Queues       QueueLimits
	// Neighbours is shared by the replicas of a node, so that a heavy group leaves time to the others.
	// nil means that the replica is alone.
	Neighbours *Neighbours
	// TempBudget is shared by the replicas of a node, and limits their temporary files. nil limits nothing.
	TempBudget *TempBudget
	// MachineBudget is set by a framework.Node, and limits the temporary state machines of all its replicas. With nil, only the
	// disk of TempBudget limits them.
	MachineBudget *budget.Budget
	// StallAfter is how long a storage call may last before a leader hands leadership over.
	// Zero means 2 s. MachineStallAfter is how long one call into the machine may last before
	// the machine counts as slow and a leader hands leadership over. Zero means 1 s.
	StallAfter, MachineStallAfter time.Duration
	// DiskFaults injects faults into the engine's storage; nil injects none.
	DiskFaults *engine.DiskFaults
	// SharedLog is set by a framework.Node, whose replicas share their syncs through it. It may be nil.
	SharedLog *sharedlog.Log
	// Now is this node's clock; nil means time.Now. While this replica leads, the group's
	// commands get their time from it.
	Now func() time.Time
	// ClusterTime corrects a reading of Now, if this node's clock is far from the others'. While its second
	// result is false, the replica takes no commands and no linearizable reads. It is called for every
	// batch. nil means that the clock is right.
	ClusterTime func(now time.Time) (time.Time, bool)
	// PeerState returns the newest status that the node has of another replica. May be
	// nil.
	PeerState func(engine.NodeID) (service.ReplicaStatus, bool)
	// Disk returns what the node knows of its disk. May be nil.
	Disk func() service.DiskStatus
	// Shortages returns what this node and others are short of. It is called for every batch of
	// commands, and the result is not modified. May be nil.
	Shortages func() []service.Shortage
	// ShortLog returns true while the log before the snapshots should be as short as on a full disk. It is quick, and may be nil.
	ShortLog func() bool
	// SnapshotBytes returns about how large the replica's newest snapshot is on the disk. It is called when a machine
	// starts, so that a restart does not bring the next snapshot early. May be nil.
	SnapshotBytes func() int64
	// MayGrow and SnapshotFits are passed to the engine.
	MayGrow      func(size, more int64) bool
	SnapshotFits func(receiver engine.NodeID, bytes int64) bool
	// MayLead reports whether the group's leader may be on a node. The operator can limit the
	// leader to one node or zone. nil allows every node.
	MayLead func(engine.NodeID) bool
	// LeaderRank orders the nodes that could take the leadership over, the lowest first. With nil, all are equal.
	LeaderRank func(engine.NodeID) int
	// SkipsCrashes reports whether the group has the setting service.Skip now. It is called for every batch
	// of reads. nil means service.Halt.
	SkipsCrashes func() bool
	// AskPeer asks another replica for its status, which PeerState then returns. May be
	// nil.
	AskPeer func(context.Context, engine.NodeID)
	// FreshPeerState asks another replica for its status, and returns false without an answer. nil means PeerState,
	// and that a follower counts as caught up when it has applied its own log.
	FreshPeerState func(context.Context, engine.NodeID) (service.ReplicaStatus, bool)
	// NameOf returns a node's name, for messages. nil means its id.
	NameOf func(engine.NodeID) string
	// DescribeOwner names a caller, for messages, or returns "" if it can no longer send commands. nil means that all can.
	DescribeOwner func(service.Owner) string
	// FetchPayload gets a staged backup from another node. May be nil.
	FetchPayload func(ctx context.Context, from engine.NodeID, hash [32]byte) (io.ReadCloser, error)
	// Borrow calls Group.Lend on another node. It is only used together with PeerState. If it is nil, a
	// leader captures its own state, and the readers of a follower wait for that follower's captures.
	Borrow func(ctx context.Context, from engine.NodeID, q LoanRequest, w io.Writer) (Loan, error)
	// SendState calls Group.TakeState on another node, with the state of this replica. If it is nil, no replica is
	// rebuilt unless somebody calls Group.Rebuild.
	SendState func(ctx context.Context, to engine.NodeID) error
	Logger    *slog.Logger
	// Metrics registers the group's metrics, labelled with the group; nil for none.
	Metrics prometheus.Registerer

	hasDefaultPace bool // nobody has chosen Snapshots.BytesPerSec, so a backup may exceed it on an idle node
}

// Neighbours is what the replicas of one node know of each other's load.
type Neighbours = turns.Neighbours

// NewNeighbours returns the value of GroupConfig.Neighbours for all replicas of a node.
func NewNeighbours() *Neighbours { return turns.NewNeighbours() }

// SnapshotPolicy says when a replica takes snapshots by itself. A field that is zero gets
// the default value, which is at the end of the field's comment. The defaults of Entries and Bytes are only the least
// interval: unless the log is in memory, they let snapshots cost no more bytes than the log, and a fifth of the machine's time.
// If both are zero, a log that is slow to replay or takes much disk space gets a snapshot earlier.
type SnapshotPolicy struct {
	Entries     int64 // positions applied since the last snapshot: 100,000
	Bytes       int64 // command bytes applied since the last snapshot: 64 MiB
	BytesPerSec int64 // how fast the machine's state is written: engine.SnapshotBytesPerSec
}

// QueueLimits limit the commands that a replica holds in memory. A field that is zero gets
// the default value, which is at the end of the field's comment.
type QueueLimits struct {
	Proposals     int // commands proposed and not answered: 16,384
	ProposalBytes int // total size of the proposed commands without an answer: 64 MiB
	RingBytes     int // size of the committed entries that are not applied yet: 32 MiB
	TailBytes     int // size of the applied commands that are kept for Tail, and of the kept events, each at most: 8 MiB
}

// A member is a replica that takes part in its group, as a Playback does not. The parts of a Group build on it. The
// applier has only the embedded part, so it cannot reach the engine but through its logSource.
type member struct {
	*shared
	consensus *consensus
	borrower  *borrower
}

// Group is this node's replica of a group: an engine and a machine, joined by the
// applier. Its methods act on this replica alone and are safe for concurrent use. The
// framework's Node forwards requests to other replicas.
type Group struct {
	cfg        GroupConfig
	a          *member
	consensus  *consensus
	proposer   proposer
	barrier    barrier
	freshness  freshness
	leaderLoop leaderLoop
	roomMaker  roomMaker
	timekeeper timekeeper
	former     formerBuild
	inspector  *inspect.Inspector
	changes    *notify.Signal
	leaders    leaderships
	catchUp    machineRounds
	// earlyPause counts down batches of reads. While it is above 0, the machine is not queried before
	// a quorum has confirmed the leader. See earlyQuestion, and the constant earlyPause.
	earlyPause atomic.Int64
	following  followerReads
	stalls     stalls
	lookout    lookout
	aside      asideRequests
	trials     trial.Board
	keepers    atomic.Int32                   // see KeepLeading
	lastAbort  atomic.Pointer[upgradeFailure] // the last upgrade that has failed under this leader
	unregister func()
	closing    atomic.Bool
	destroyed  atomic.Bool
	closed     chan struct{} // closed when Close has finished
	ended      chan struct{} // closed when no goroutine of the machine runs any more
	stop       context.CancelFunc
	loops      sync.WaitGroup
}

func (c *GroupConfig) WithDefaults() {
	c.Limits = c.Limits.WithDefaults()
	c.Snapshots.Entries = cmp.Or(c.Snapshots.Entries, cadence.Entries)
	c.Snapshots.Bytes = cmp.Or(c.Snapshots.Bytes, cadence.Bytes)
	c.hasDefaultPace = c.Snapshots.BytesPerSec == 0
	c.Snapshots.BytesPerSec = cmp.Or(c.Snapshots.BytesPerSec, engine.SnapshotBytesPerSec)
	c.Queues.Proposals = cmp.Or(c.Queues.Proposals, 16<<10)
	c.Queues.ProposalBytes = cmp.Or(c.Queues.ProposalBytes, 64<<20)
	c.Queues.RingBytes = cmp.Or(c.Queues.RingBytes, 32<<20)
	c.Queues.TailBytes = cmp.Or(c.Queues.TailBytes, 8<<20)
	c.Neighbours = cmp.Or(c.Neighbours, NewNeighbours())
	c.MachineStallAfter = cmp.Or(c.MachineStallAfter, time.Second)
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.ClusterTime == nil {
		c.ClusterTime = func(now time.Time) (time.Time, bool) { return now, true }
	}
	if c.LeaderRank == nil {
		c.LeaderRank = func(engine.NodeID) int { return 0 }
	}
	if c.SnapshotBytes == nil {
		c.SnapshotBytes = func() int64 { return 0 }
	}
	if c.NameOf == nil {
		c.NameOf = func(id engine.NodeID) string { return string(id) }
	}
	if c.SkipsCrashes == nil {
		c.SkipsCrashes = func() bool { return false }
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	c.Logger = c.Logger.With("group", c.Identity.Name)
}

// OpenGroup starts a replica. It returns once the engine runs; the machine may
// still be starting or replaying (see Status).
func OpenGroup(ctx context.Context, c GroupConfig) (*Group, error) {
	schedule := cadence.Schedule{SetEntries: c.Snapshots.Entries, SetBytes: c.Snapshots.Bytes}
	c.WithDefaults()
	dir := dataDirOf(&c)
	if err := storage.MkdirAll(dir.FS, dir.Root, 0o700); err != nil {
		return nil, fmt.Errorf("group %s: %w", c.Identity.Name, err)
	}
	if err := instance.NewDirs(dir.FS, dir.Root).RemoveAll(instance.TrialPrefix); err != nil { // left by a crash
		return nil, fmt.Errorf("group %s: %w", c.Identity.Name, err)
	}
	staged, err := staging.New(dir.FS, dir.Path(stagedDir), c.TempBudget)
	if err != nil {
		return nil, fmt.Errorf("group %s: %w", c.Identity.Name, err)
	}
	g := &Group{cfg: c, changes: notify.New(), closed: make(chan struct{}), ended: make(chan struct{})}
	s := newShared(&g.cfg, drawOrigin(), dir, staged, g.changes.Raise)
	s.retention.enabled = schedule.IsDefault()
	g.consensus, err = startConsensus(ctx, s)
	if err != nil {
		return nil, fmt.Errorf("group %s: start engine: %w", c.Identity.Name, err)
	}
	g.a = &member{shared: s, consensus: g.consensus}
	g.a.borrower = &borrower{member: g.a, group: g}
	g.leaderLoop = leaderLoop{member: g.a, group: g, woken: make(chan struct{}, 1)}
	g.proposer = proposer{member: g.a, leaderLoop: &g.leaderLoop, stopping: &g.closing, gate: commandGate{turn: make(chan struct{}, 1)}}
	g.barrier = barrier{member: g.a, leaderLoop: &g.leaderLoop}
	g.freshness = freshness{member: g.a, leaderLoop: &g.leaderLoop}
	g.roomMaker = roomMaker{member: g.a, group: g}
	g.timekeeper = timekeeper{replica: s, proposer: &g.proposer}
	s.source, s.captures.borrower = g.consensus, g.a.borrower
	g.stalls.replica, g.inspector = s, newInspector(g)
	g.lookout = lookout{replica: s, leaders: &g.leaders, stalls: &g.stalls, changes: g.changes, checkEnded: g.barrier.checkEnded, engineStatus: g.EngineStatus}
	s.checker.enabled = true
	s.kept.Store(findKept(s))
	a := newApplier(s)
	a.snapshots.schedule = schedule
	if g.unregister, err = g.registerMetrics(); err != nil {
		return nil, errors.Join(fmt.Errorf("group %s: %w", c.Identity.Name, err), g.consensus.close(ctx))
	}
	loopCtx, stop := context.WithCancel(context.Background())
	g.stop = stop
	go a.run()
	g.a.queue.Notify()
	g.loops.Go(func() { g.relayChanges(loopCtx) })
	g.loops.Go(func() { g.freshness.run(loopCtx) })
	g.loops.Go(func() { g.leaderLoop.run(loopCtx) })
	g.loops.Go(func() { g.timekeeper.run(loopCtx, g.changes) })
	return g, nil
}

// EngineDir returns the directory of a group's first engine, which is inside the replica's directory. See also EraDir.
func EngineDir(dir string) string {
	if dir == "" {
		return ""
	}
	return filepath.Join(dir, "engine")
}

func drawOrigin() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return binary.LittleEndian.Uint64(b[:])
}

// relayChanges reports each change of the engine as a change of the group.
func (g *Group) relayChanges(ctx context.Context) {
	for {
		c := g.consensus.changed()
		s := g.consensus.status()
		g.leaders.observe(&s, g.Eras().Now.TermBase(), time.Now())
		g.consensus.turns.SetLeads(s.Role == engine.RoleLeader)
		g.proposer.follows.Store(s.Role != engine.RoleLeader)
		g.a.valves.wake()
		g.following.pays.Store(g.consensus.readsAtFollowers() && followsLeader(&s, g.cfg.Self))
		g.changes.Raise()
		select {
		case <-c:
		case <-ctx.Done():
			return
		}
	}
}

// awaitChange waits until a condition holds, which it checks at each change of the group. The error is that of ctx.
func (g *Group) awaitChange(ctx context.Context, holds func() bool) error {
	for {
		changed := g.changes.Wait()
		if holds() {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Entries returns committed entries from the engine's log; see Engine.
func (g *Group) Entries(from engine.Position, maxBytes int) ([]engine.Entry, engine.Position, error) {
	return g.consensus.entries(from, maxBytes)
}

package vsrengine

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"github.com/diarchy/diarchy/internal/base/flow/stall"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// replica is one replica of a group on Viewstamped Replication.
//
// The loop (loop.go) owns the protocol core. Only the loop uses the fields under "owned by the
// loop". The other fields are safe for concurrent use.
type replica struct {
	*enginekit.Lifecycle
	*enginekit.Inbox
	*enginekit.Reads
	engine.FileChecker
	conf        engine.Config
	set         settings
	id          vsr.ID
	seed        uint64
	host        engine.Host
	log         *slog.Logger
	hub         *hub // connections, listeners and ticker, shared by all replicas on the node
	journal     *journal.Journal
	incarnation vsr.Nonce
	boot        uint64
	chunkSize   func(offset uint64) uint64
	unregister  func() // removes the metrics
	counts      counts
	trace       *tracer // nil unless the replica is traced

	wakeUp    chan struct{}                           // buffered: holds one signal
	due       atomic.Uint64                           // the tick of the hub's clock at which the hub must wake the loop
	quiet     atomic.Int32                            // number of coming ticks at which the core has nothing to do, so the hub does not wake the loop for them
	restsWith atomic.Pointer[map[engine.NodeID]*link] // the nodes whose beats replace heartbeats while this replica rests; see rest.go
	turns     atomic.Uint64                           // how often the loop has begun or ended an iteration; so it is odd during an iteration
	seenTurns uint64                                  // value of "turns" at the last call of checkLoop; see hang.go
	hangs     atomic.Bool                             // the loop hangs; see hang.go
	mail      mail
	reads     reads
	applied   applied
	snapshots atomic.Pointer[vsr.Snapshot] // the newest snapshot; nil if there is none

	superseded *engine.Error // outcome of a proposal that another leader's entry replaced
	maybe      *engine.Error // outcome of a proposal that may have happened
	willTake   atomic.Bool   // the loop will take new proposals without being woken

	// Owned by the loop.
	core           *vsr.Replica
	where          vsr.Where
	persisted      vsr.Ticket
	begun          time.Time
	now            time.Time
	ticks          uint64
	passed         uint64 // the hub's clock when the loop last looked at it
	rests          bool
	primaryContact time.Time    // when the current primary last sent anything
	handedOver     vsr.View     // the view to which the latest HandOver message has asked this replica to move
	appliedThrough vsr.Position // the last command in the core's Output.Apply so far
	refused        vsr.Position // the last command of the snapshot that was last offered, if the disk had no room for it
	announced      engine.Position
	peers          map[vsr.ID]*peer
	nodes          map[vsr.ID]engine.NodeID
	links          map[vsr.ID]*link
	pending        pending
	pace           pace
	paceTimer      *time.Timer // wakes the loop when the next batch may be sent
	queued         vsr.Ticket  // the newest write that the journal has got
	concurrentFor  int         // number of further batches for which the loop assumes several concurrent callers
	yielded        bool        // in this iteration, the loop has already let other goroutines run (yield)
	answered       int         // callers that were last answered together; 0 once the loop no longer waits for them
	justAnswered   bool        // this iteration has answered them
	unanswered     int         // proposals that still had no outcome then; set only if several callers were answered
	leading        bool
	refusal        *engine.Error // why proposals and reads are refused; nil while they are accepted
	writes         stall.Meter
	stalled        time.Duration // age of the oldest unfinished write, if above the limit; else 0
	full           bool
	disputed       vsr.Op         // vsr.Status.Disputed at the last refreshStatus
	keptSnapshots  []vsr.Snapshot // the snapshots that this replica can read, oldest first
	members        engine.Membership
	lineage        vsr.Checksum // identifies the configuration in members (vsr.Membership.Lineage)
	backlog        []vsr.Entry  // committed entries whose bodies are still being read from the journal
	backlogGen     uint64
	reading        bool
	batch          []engine.Proposal
	entries        []engine.Entry
	outcomes       []engine.Outcome
	peerStates     []vsr.PeerState
	spareMessages  []arrival
	spareCalls     []func()
	held           []arrival // messages that wait for room on the disk; see reserve.go
	early          early     // Prepares that wait for the entries before them
	unstored       int       // total size of the entries that this iteration has passed to the core

	mu     sync.Mutex // guards status
	status engine.Status

	loop       sync.WaitGroup
	background sync.WaitGroup // temporary goroutines that the loop started
}

// counts are the counters that only metrics show.
type counts struct {
	receiveDropped, sendDropped, installs atomic.Uint64
}

// seams let tests tune the core.
type seams struct {
	tuning func(*vsr.Config)
}

// Driver returns the driver for cmd/cli's table of engines. Groups that it starts
// on the same engine.Streams share their connections.
func Driver() engine.Driver { return driverWith(seams{}) }

func driverWith(s seams) engine.Driver {
	all := new(enginekit.Hubs[*hub])
	return engine.Driver{
		New: func(ctx context.Context, c engine.Config) (engine.Engine, error) {
			if err := ctx.Err(); err != nil {
				return nil, err
			}
			e, err := start(c, all, s)
			if err != nil {
				return nil, fmt.Errorf("engine vsr: %w", err)
			}
			return e, nil
		},
		Check: checkSettings, CheckConfig: checkConfig, Recover: Recover, Features: features,
		SupportsFS:   func(map[string]string) bool { return true },
		ApplyBacklog: journal.ApplyBacklog,
		Timeouts:     map[string]string{optHeartbeat: defaultHeartbeat.String(), optSuspect: defaultLoss.String()},
	}
}

var features = engine.Features{MemoryMode: true, DiskFaults: true, CopiesData: true}

// Features implements engine.Engine.
func (e *replica) Features() engine.Features { return features }

func start(c engine.Config, all *enginekit.Hubs[*hub], s seams) (*replica, error) {
	set, err := settingsOf(&c)
	if err != nil {
		return nil, err
	}
	if c.Bootstrap != nil {
		if err := checkMembers(c.Bootstrap, c.Self); err != nil {
			return nil, fmt.Errorf("bootstrap: %w", err)
		}
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	e := newEngine(&c, set)
	if err := e.open(s); err != nil {
		return nil, err
	}
	if err := e.joinHub(all); err != nil {
		return nil, errors.Join(err, e.journal.Close())
	}
	if e.unregister, err = e.registerMetrics(&c); err != nil {
		e.hub.leave(e)
		return nil, errors.Join(err, e.journal.Close())
	}
	e.begin()
	return e, nil
}

func newEngine(c *engine.Config, set settings) *replica {
	e := &replica{
		conf: *c, set: set, id: replicaID(c.Self), seed: vsr.Seed(c.Cluster, c.Group.ID), host: c.Host, log: c.Logger,
		wakeUp: make(chan struct{}, 1), begun: time.Now(), trace: newTracer(c, &set),
		peers: map[vsr.ID]*peer{}, nodes: map[vsr.ID]engine.NodeID{}, links: map[vsr.ID]*link{},
		superseded: engine.ErrNotLeader.Because("another leader's entry took the proposal's place: it did not happen"),
		maybe:      engine.ErrMaybe.Because("leadership was lost while the proposal was on its way: it may have happened"),
	}
	e.Lifecycle = enginekit.NewLifecycle("vsr", c.Logger, e.end)
	e.Inbox, e.Reads = enginekit.NewInbox(c, set.entryBytes, e.onProposal), enginekit.NewReads(e.wake)
	e.pace.pipeline, e.paceTimer = set.pipeline, time.AfterFunc(math.MaxInt64, e.wake)
	e.paceTimer.Stop()
	e.mail.calls = []func(){}
	e.spareCalls = []func(){}
	e.restsWith.Store(new(map[engine.NodeID]*link))
	e.reads = newReads(e.wake)
	e.refusal = engine.ErrNotLeader
	if !set.memory {
		e.applied.max, e.applied.short = warmBytes, c.ShortOfMemory
	}
	e.applied.read, e.now = e.readBodies, e.begun
	return e
}

// open creates or opens the replica's directory, and starts the core from its
// contents.
func (e *replica) open(s seams) error {
	c := journalConfig(&e.conf, &e.set)
	if e.conf.DiskFaults != nil {
		c.FS = journal.WithFaults(c.FS, e.conf.DiskFaults)
	}
	formatted, err := journal.Formatted(c.FS, c.Dir)
	if err != nil {
		return err
	}
	c.Durable, c.Failed = e.onDurable, e.onStorageFailed
	if e.trace != nil {
		c.Durable = func(t vsr.Ticket) { e.trace.onDurable(t); e.onDurable(t) }
	}
	c.SealFailed = func(vsr.Ticket) { e.mail.mu.Lock(); e.mail.sealFailed = true; e.mail.mu.Unlock() }
	c.Damaged = func(op vsr.Op, sum vsr.Checksum) { e.enqueue(func() { e.onDamage(op, sum) }) }
	c.SnapshotLost = func(op vsr.Op) { e.enqueue(func() { e.onSnapshotLost(op) }) }
	c.Reserved = func() { e.enqueue(e.stepHeld) }
	c.Full = func(on bool) { e.enqueue(func() { e.onDiskFull(on) }) }
	var j *journal.Journal
	var found journal.Found
	if formatted {
		j, found, err = journal.Open(c)
	} else {
		j, found, err = journal.Create(c, e.firstRecord())
	}
	if err != nil {
		return err
	}
	e.journal, e.FileChecker, e.boot = j, j, found.Boot
	found.State.Incarnation = drawNonce()
	e.incarnation = found.State.Incarnation
	err = e.startCore(s, &found.State)
	if errors.Is(err, vsr.ErrNoCopy) {
		err = noCopy(found.Report.EndLost)
	}
	if err != nil {
		return errors.Join(err, j.Close())
	}
	return nil
}

// noCopy returns the error of a sole replica whose log is damaged. Its argument may be nil.
func noCopy(endLost error) error {
	err := vsr.ErrNoCopy
	if endLost != nil {
		err = fmt.Errorf("%w (%w)", err, endLost)
	}
	return engine.BeyondRepair(fmt.Errorf("%w: %s", err, engine.AdviceNoCopy))
}

func journalConfig(c *engine.Config, set *settings) journal.Config {
	fsys, dir := c.Storage()
	return journal.Config{
		Dir: dir, FS: fsys, Cluster: c.Cluster, Group: c.Group.ID, Replica: replicaID(c.Self), Node: string(c.Self), Memory: set.memory, Short: c.ShortOfDisk, MayGrow: c.MayGrow,
		PipelineMax: set.pipeline, ReservedBatches: set.fullBatches, BatchBytesMax: set.batchBytes, SegmentBytes: set.segmentBytes, SegmentFirst: firstSegmentBytes, SmallBatch: smallBatchBytes, Logger: c.Logger, Synced: c.LogSynced,
		SharedLog: c.SharedLog(),
	}
}

// firstRecord is the first view record of a replica whose directory is new.
func (e *replica) firstRecord() *vsr.Record {
	if e.conf.Bootstrap == nil {
		return vsr.Joiner(e.id, string(e.conf.Self))
	}
	return &vsr.Record{Members: vsr.NewMembership(membersOf(e.conf.Bootstrap)...), Virgin: true}
}

func (e *replica) startCore(s seams, st *vsr.State) error {
	c := e.set.core()
	c.ID, c.Seed, c.Jitter = e.id, e.seed, e.incarnation.Lo
	if s.tuning != nil {
		s.tuning(&c)
	}
	core, err := vsr.New(c, *st)
	if err != nil {
		return err
	}
	e.core, e.chunkSize = core, c.ChunkSize
	e.applied.restart(0, 1)
	base := core.Status().Snapshot // the newest snapshot that the core has accepted
	for _, s := range st.Snapshots {
		if s.Header.Op <= base {
			e.keptSnapshots = append(e.keptSnapshots, s)
		}
	}
	if n := len(e.keptSnapshots); n > 0 {
		newest := e.keptSnapshots[n-1] // a copy: only the loop may use the slice
		e.snapshots.Store(&newest)
		e.appliedThrough = e.keptSnapshots[n-1].Next - 1
		e.restoreIndex(e.keptSnapshots)
	}
	return nil
}

// begin starts the loop. A snapshot found at start is reported to the host first.
func (e *replica) begin() {
	if e.appliedThrough > 0 {
		e.announced = engine.Position(e.appliedThrough)
		e.host.Install(e.announced)
	}
	e.where = e.core.Where()
	e.refreshStatus()
	for _, k := range e.peers {
		e.sayHello(k.node, false)
	}
	e.passed = e.hub.clock.ticks.Load()
	e.hub.setAwake(e, true)
	e.loop.Go(e.run)
}

func drawNonce() vsr.Nonce {
	var b [16]byte
	_, _ = rand.Read(b[:]) // crypto/rand never returns an error
	return vsr.Nonce{Hi: binary.LittleEndian.Uint64(b[:]), Lo: binary.LittleEndian.Uint64(b[8:])}
}

// onStorageFailed stops the replica for good: a failed write is never retried (D15).
func (e *replica) onStorageFailed(err error) {
	e.Stop(fmt.Errorf("storage failed: %w", err))
}

func (e *replica) onDiskFull(on bool) {
	e.full = on
	if on {
		e.log.Warn("the disk is full: this replica stores nothing new until there is room, and does not lead meanwhile")
	} else {
		e.log.Info("the disk has room again")
	}
	e.core.Full(on)
	e.refreshStatus()
}

// end stops everything. It first answers all waiting callers, because closing the journal may take
// long if the disk is slow.
func (e *replica) end() error {
	e.loop.Wait()
	e.mail.mu.Lock()
	calls := e.mail.calls
	e.mail.calls = nil
	e.mail.mu.Unlock()
	for _, f := range calls {
		f() // a caller may be waiting for f; the loop has ended, so f may use the core here
	}
	why := e.WhyStopped()
	e.Inbox.Refuse(why)
	e.refuseReads(why)
	e.failPending()
	e.Inbox.Mute()
	e.refreshStatus()
	e.sayGoodbye()
	e.hub.leave(e)
	err := e.journal.Close()
	e.background.Wait()
	e.unregister()
	return err
}

// Close implements engine.Engine. After Close returns, the host gets no more calls,
// even if a storage call still hangs.
func (e *replica) Close(ctx context.Context) error {
	err := e.Lifecycle.Close(ctx)
	e.Inbox.Mute()
	return err
}

package raftengine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/raftengine/internal/candidacy"
	"github.com/diarchy/diarchy/raftengine/internal/followerread"
	"github.com/diarchy/diarchy/raftengine/internal/idle"
	"github.com/diarchy/diarchy/raftengine/internal/journallog"
	"github.com/diarchy/diarchy/raftengine/internal/oldstore"
	"github.com/diarchy/diarchy/raftengine/internal/repair"
	"github.com/diarchy/diarchy/raftengine/internal/snapstore"
	"github.com/diarchy/diarchy/raftengine/internal/traced"
	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// replica is one replica of a group on hashicorp/raft.
//
// Four goroutines do most of its work: watchRaft (driver.go) follows raft's state, feed
// (propose.go) hands proposals to raft, admit (admit.go) hands it the requests of other replicas,
// and serveReads (read.go) confirms leadership for reads. Others repair the log
// (repair.go) or belong to raft.
type replica struct {
	*enginekit.Lifecycle
	engine.FileChecker
	*enginekit.Inbox
	set      settings
	id       raft.ServerID
	host     engine.Host
	log      *slog.Logger
	dir      directory
	lock     io.Closer // of the directory
	disk     backend   // the opened log; raft uses it through the field "store"
	store    *store
	snaps    *snapstore.Store
	trans    *transport
	confs    *configHistory
	fsm      *committedFSM
	pend     *pending
	feeding  feeding
	answered answered
	reads    reads
	reach    reach
	wal      oldstore.Counters
	trace    *traced.Tracer // nil unless the replica is traced

	committed *commitNote
	isFounder bool // this start has written the group's first entry

	shortForLog func() bool                         // the node is short of what the log is stored in; may be nil
	retain      func([]engine.StoredSnapshot) []int // engine.Config.Retain
	refused     atomic.Uint64                       // the index of the snapshot that was last sent here, if the disk had no room for it

	raft atomic.Pointer[raft.Raft] // restart.go replaces it

	unregister func() // removes the metrics

	campaigner   *candidacy.Campaigner
	healer       *repair.Healer
	healListener engine.PeerListener // nil until the log is open

	wakeUp, feedWake, readWake chan struct{} // each buffers one signal

	opened        atomic.Bool // the start has succeeded; until then, storage callbacks are ignored
	restartWanted atomic.Bool
	vacancy       atomic.Pointer[idle.Vacancy] // a leader's end that watchRaft has not seen yet (succeed.go)
	damageFound   atomic.Bool                  // the journal's scrubber found damage
	transferring  atomic.Bool                  // leadership is being transferred: proposals wait
	campaignEnd   atomic.Pointer[time.Time]    // proposals wait so long for a successor, also if the transfer was cancelled
	installs      atomic.Uint64
	restarts      atomic.Uint64
	hanging       sync.Mutex
	admin         sync.WaitGroup

	errOverwritten, errMaybe *engine.Error // outcomes of proposals
	hooks                    testHooks

	loops   sync.WaitGroup
	watcher sync.WaitGroup
}

// testHooks let tests wrap the storage and change raft's configuration.
type testHooks struct {
	backend func(backend) backend
	tuning  func(*raft.Config)
	parts   func(*raftParts)
	// fileBytes is the size of the log's files, if it is not 0.
	fileBytes int
}

// New starts a replica. It does not wait for the group to elect a leader.
func New(ctx context.Context, c engine.Config) (engine.Engine, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	e, err := start(ctx, c, testHooks{})
	if err != nil {
		return nil, fmt.Errorf("engine raft: %w", err)
	}
	if e.set.stock {
		return e, nil
	}
	return followerReplica{e}, nil
}

func start(ctx context.Context, c engine.Config, s testHooks) (*replica, error) {
	set, err := settingsOf(&c)
	if err != nil {
		return nil, err
	}
	if err := checkMembers(c.Bootstrap, c.Self); c.Bootstrap != nil && err != nil {
		return nil, fmt.Errorf("bootstrap: %w", err)
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	e := newEngine(&c, set)
	if err := e.open(ctx, &c, s); err != nil {
		e.Stop(nil)
		<-e.Done()
		return nil, err
	}
	e.loops.Add(2)
	e.watcher.Add(1)
	go func() { defer e.watcher.Done(); e.watchRaft() }()
	go func() { defer e.loops.Done(); e.feed() }()
	go func() { defer e.loops.Done(); e.serveReads() }()
	e.loops.Go(e.admit)
	if e.isFounder && !set.stock {
		e.loops.Go(func() { e.campaigner.Found(e.Context(), int(c.Group.ID[15])) })
	}
	if _, lost := e.healer.LostEnd.Get(); lost {
		e.loops.Go(func() { e.healer.LostEnd.AskForTrueEnd(e.Context()) })
	}
	e.wake()
	return e, nil
}

func newEngine(c *engine.Config, set settings) *replica {
	e := &replica{
		set: set, dir: directoryOf(c), id: raft.ServerID(c.Self), host: c.Host, log: c.Logger, confs: &configHistory{}, pend: newPending(set.numbering), unregister: func() {},
		wakeUp: make(chan struct{}, 1), feedWake: make(chan struct{}, 1), readWake: make(chan struct{}, 1),
		errOverwritten: engine.ErrNotLeader.Because("another leader's entry replaced the proposal: it did not happen"),
		errMaybe:       engine.ErrMaybe.Because("leadership was lost while the proposal was on its way: it may have happened"),
	}
	e.Lifecycle = enginekit.NewLifecycle("raft", c.Logger, e.end)
	e.committed = newCommitNote(e.dir, c.Group.Incarnation, c.Logger)
	e.fsm = &committedFSM{e: e}
	e.campaigner = &candidacy.Campaigner{Replica: candidate{e}, ID: e.id, Heartbeat: set.heartbeat, Election: set.election}
	e.trace = traced.New(c.Trace, func(l *raft.Log) []engine.Entry {
		commands, _, _ := set.numbering.entries(l, nil) // the FSM reports an entry that cannot be read
		return commands
	})
	e.reach.alarm = make(chan struct{}, 1)
	e.Inbox = enginekit.NewInbox(c, set.entryBytes, func() { notify.Poke(e.feedWake) })
	e.reads.waiting = enginekit.NewReads(func() { notify.Poke(e.readWake) })
	e.reads.atFollower = followerread.New(followerReplica{e}, 2*set.heartbeat, func() { notify.Poke(e.readWake) })
	clusterLevel, nodeLevel := c.ClusterLevel, c.Level
	e.reads.mayAsk = func() bool { return level.PeersKnow(level.QuorumReads, clusterLevel, nodeLevel) }
	e.reads.fence = c.IsFenced
	e.reads.commit.wake = make(chan struct{}, 1)
	return e
}

// open opens the storage, then the transport, then starts raft.
func (e *replica) open(ctx context.Context, c *engine.Config, s testHooks) (err error) {
	if e.lock, err = e.dir.lock(c.Self); err != nil {
		return err
	}
	if err := e.openStorage(c, s); err != nil {
		return err
	}
	if e.trans, err = newTransport(c, e); err != nil {
		return err
	}
	e.store.onDispatch, e.store.onWipe, e.hooks = e.onDispatch, e.logWiped, s
	if err := e.healAndStart(ctx, c); err != nil {
		return err
	}
	if e.unregister, err = e.registerMetrics(c); err != nil {
		return err
	}
	e.opened.Store(true)
	e.onStorageHang() // a storage call may already hang, and its callback was ignored until now
	return e.store.failure()
}

func (e *replica) openStorage(c *engine.Config, s testHooks) error {
	e.wal = oldstore.NewWALCounters()
	from, err := e.set.logSource(c, e.dir, e.wal)
	if err != nil {
		return err
	}
	from.onLost = func() { e.damageFound.Store(true); e.wake() }
	from.fileBytes = s.fileBytes
	if e.disk, err = from.open(); err != nil {
		return err
	}
	e.FileChecker = from.filesOf(e.disk)
	back := e.disk
	if e.set.stock {
		back = withRaftsCache(back)
	}
	if s.backend != nil {
		back = s.backend(back)
	}
	if c.DiskFaults != nil && from.kind != storeJournal { // the journal's file system injects the faults itself
		back = newDiskFaultBackend(back, from.kind, c.DiskFaults)
	}
	if _, memory := e.disk.(memoryBackend); !memory {
		back = e.trace.WrapStore(back)
	}
	w := newStallWatch(e.set.stallAfter, e.onStorageHang)
	if e.store, err = openStore(back, w, e.confs); err != nil {
		return errors.Join(err, back.Close())
	}
	if e.set.stock {
		e.store.cache = newCache(0, 0)
	}
	e.store.cache.short, e.shortForLog, e.retain = c.ShortOfMemory, c.ShortOfDisk, c.Retain
	e.store.onChange, e.store.onFail = e.wake, e.storageFailed
	if _, memory := e.disk.(memoryBackend); !memory {
		e.store.onSynced = c.LogSynced
	} else {
		e.shortForLog = c.ShortOfMemory
	}
	e.snaps, err = snapstore.Open(e.dir.fs, e.dir.path, e.log)
	if err != nil {
		return err
	}
	e.snaps.CheckNeeded, e.snaps.Faults = e.checkSnapshotNeeded, c.DiskFaults
	if l, ok := e.disk.(*journallog.Log); ok {
		e.snaps.MakeRoom = l.MakeRoom
		e.store.isInnerCommand = l.IsInnerCommand
		if !e.set.stock {
			e.store.setAll = e.trace.WrapVote(l.SetAll)
		}
	}
	return e.openHealer(c)
}

// bootstrap writes the group's first configuration entry if the log is empty. All members write
// the same entry, so any number of them may write it.
func (e *replica) bootstrap(members []engine.Member) error {
	_, last := e.store.bounds()
	if _, doubt := e.healer.LostEnd.Get(); doubt || members == nil || last != 0 || e.snaps.Newest().Index != 0 || e.store.term.Load() > 1 {
		return nil
	}
	st := raftStable{e.store}
	if err := st.SetUint64(keyCurrentTerm, 1); err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	entry := &raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(configurationOf(members))}
	if err := e.store.append([]*raft.Log{entry}); err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	e.isFounder = true
	return nil
}

// healAndStart repairs the log and starts raft. Sometimes raft notices a damaged snapshot only
// during its start, and falls back to the older one. The log may begin too late for that
// snapshot, so the repair runs again.
func (e *replica) healAndStart(ctx context.Context, c *engine.Config) error {
	var err error
	if e.healListener, err = c.Streams.Listen(engine.PlaneBulk, c.Group); err != nil {
		return fmt.Errorf("listen for replicas with damaged entries: %w", err)
	}
	e.loops.Go(func() { e.healer.Serve(e.healListener) })
	for {
		if err := e.healer.Heal(ctx); err != nil {
			return err
		}
		if err := e.bootstrap(c.Bootstrap); err != nil {
			return err
		}
		if err := e.healer.LostEnd.BeginEmpty(); err != nil {
			return err
		}
		e.committed.load(e.termAt)
		damaged := e.snaps.Damaged()
		if err = e.startRaft(); err == nil || e.snaps.Damaged() == damaged {
			return err
		}
	}
}

// Features implements engine.Engine.
func (e *replica) Features() engine.Features { return features }

var features = engine.Features{DiskFaults: true}

// storageFailed stops the replica for good.
func (e *replica) storageFailed(err error) {
	if !e.opened.Load() {
		return // the start has not finished: the method "open" returns this error
	}
	e.Stop(fmt.Errorf("storage failed: %w", err))
}

// end stops everything. It closes the connections before it waits for raft, whose goroutines
// may be waiting for responses. After a failed start, any of the parts may be missing.
func (e *replica) end() error {
	why := e.WhyStopped()
	e.refuseProposals(why)
	e.reads.refuse(why)
	if e.healListener != nil {
		_ = e.healListener.Close()
	}
	if e.trans != nil {
		e.trans.close()
	}
	if l, ok := e.disk.(*journallog.Log); ok { // raft ends only when its write has
		l.StopWaitingForRoom()
	}
	e.watcher.Wait()
	e.admin.Wait()
	if r := e.raft.Load(); r != nil {
		_ = r.Shutdown().Error() // always returns nil; waits for raft's goroutines
	}
	e.fsm.mute()
	e.loops.Wait()
	e.refuseProposals(why)
	e.reads.refuse(why) // watchRaft may have accepted them again
	e.finishProposals(e.pend.sweep(0, 0, why, e.errMaybe, nil))
	if e.store != nil {
		e.store.watch.stop()
		if err := e.store.close(); err != nil {
			e.log.Error("could not close the log store", "err", err)
		}
	}
	e.committed.close()
	e.unregister()
	if e.lock != nil {
		_ = e.lock.Close()
	}
	if e.opened.Load() {
		e.publishStatus()
	}
	return nil
}

// Close implements engine.Engine. If a storage call hangs until ctx ends, Close no longer waits for
// it, and reports the open proposals as "may have happened".
func (e *replica) Close(ctx context.Context) error {
	err := e.Lifecycle.Close(ctx)
	if err != nil {
		e.fsm.mute()
		e.finishProposals(e.pend.sweep(0, 0, e.errMaybe, e.errMaybe, nil))
	}
	return err
}

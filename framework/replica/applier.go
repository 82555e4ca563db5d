package replica

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/internal/budget"
	"github.com/diarchy/diarchy/framework/replica/internal/applyqueue"
	"github.com/diarchy/diarchy/framework/replica/internal/cadence"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/consumers"
	"github.com/diarchy/diarchy/framework/replica/internal/datadir"
	"github.com/diarchy/diarchy/framework/replica/internal/digests"
	"github.com/diarchy/diarchy/framework/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/framework/replica/internal/instance"
	"github.com/diarchy/diarchy/framework/replica/internal/keys"
	"github.com/diarchy/diarchy/framework/replica/internal/life"
	"github.com/diarchy/diarchy/framework/replica/internal/pending"
	"github.com/diarchy/diarchy/framework/replica/internal/poison"
	"github.com/diarchy/diarchy/framework/replica/internal/progress"
	"github.com/diarchy/diarchy/framework/replica/internal/recorder"
	"github.com/diarchy/diarchy/framework/replica/internal/resultstore"
	"github.com/diarchy/diarchy/framework/replica/internal/sessions"
	"github.com/diarchy/diarchy/framework/replica/internal/slot"
	"github.com/diarchy/diarchy/framework/replica/internal/staging"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
)

// applier runs a group's committed entries on its machine. It also implements everything else
// that does not depend on the engine: sessions, time, command numbers, results, restarts of the
// machine, snapshots and restores.
//
// One goroutine (run) owns the applier. Other goroutines use only the struct "shared" in it.
// To use the other fields, they pass a function to queue.Do. The applier's goroutine then calls
// that function. A machine that hangs blocks only this goroutine: the engine continues to store
// and vote.
//
// The machine has applied exactly the commands that the field "st" counts, up to the position "at". That position goes
// back when another machine replays; the one in "progress", which readers see, never does. A caller waits in "pending"
// until this replica has applied its entry, so code that passes over an entry must answer the entry's caller.
//
// Invariants between two batches, which check asserts in this order. From 4 on, they hold while there is a machine:
//  1. Queries reach no machine but the applier's.
//  2. Requests wait for a skip only while one is under way.
//  3. The life and poison.Guard know of the same halt, and the machine is before it.
//  4. at <= outputsAt <= progress.at.
//  5. If at = progress.at, readers are told the number and the history of the machine's state.
//  6. In the phase Running, at = progress.at.
//  7. The life has the audit's finding, and every quarantine that the log has brought so far.
//  8. Nothing is left of the last batch.
type applier struct {
	*shared
	st      replicatedState
	history engine.UUID // id of the history as users see it; it also changes when the group is recovered from a lost quorum

	// The positions. DESIGN.md has them on one line.
	at              engine.Position
	replayTo        engine.Position // the machine replays entries up to this position
	scannedTo       engine.Position // the log was scanned for decisions up to this position
	machineStoredTo engine.Position // a durable machine had stored everything up to this position when it was opened
	machineGotTo    engine.Position // the same, but kept up while the machine runs
	snapshotAtOpen  engine.Position // of the engine's snapshot when this replica opened
	quarantinedAt   engine.Position // of the quarantine that was in force when this replica last closed, or 0

	// The machine, and when the next one starts (restart.go).
	machine      fsm.Machine
	machineDir   string // where the machine keeps its data
	opened       fsm.Opened
	storedCalls  storedCalls
	stored       resultstore.Store
	reopens      failedReopens
	toldOf       map[string]bool // the capabilities that the log has named as missing
	stepCtx      context.Context // ctx, for Apply: it counts the timers that fire
	runningSince time.Time       // zero while the machine does not run
	reloadAt     time.Time       // when the next machine may start
	backoff      time.Duration   // the last pause after a loss

	// The batch in hand.
	batch        batch
	early        earlyOutputs
	skipTick     bool   // the group has decided to skip the tick of the control entry in hand
	controlValue []byte // the Receipt.Value for the proposer of the control entry in hand
	pace         batchPace
	executedAt   time.Time // when the machine got its last batch

	// Captures.
	schedule       cadence.Schedule
	loan           *snapshotLoan   // nil unless a follower was asked for the snapshot that is due
	heldUntil      engine.Position // the machine has made up for its last capture at this position
	noSnapshots    bool            // the machine does not support snapshots
	lostInHandover engine.Position // of the upgrade in which the machine was last lost while it captured its state

	// The next version, if it is to take over the machine's files (takeover.go).
	heir           *heir
	failedTakeOver engine.Position // of the upgrade in which that has last cost the machine

	// Machines that crash, or compute something else.
	poison poison.Guard
	skips  skipper
	audit  audit
}

// shared is the part of the applier that is safe for concurrent use. It has nothing that a Playback lacks: see member.
type shared struct {
	*retained
	cfg      *GroupConfig
	log      *slog.Logger
	origin   uint64
	openedAt time.Time // by the clock GroupConfig.Now
	source   logSource // set once, before the applier starts
	queue    *applyqueue.Queue[applier]
	pending  *pending.Table
	valves   valves
	dataDir  datadir.Dir
	staged   *staging.Store
	ctx      context.Context
	cancel   context.CancelFunc
	done     chan struct{}
	loaded   chan struct{} // closed when the first machine has loaded its state

	progress      *progress.Tracker
	handle        *fsmhandle.Handle
	upgrading     atomic.Pointer[pendingUpgrade] // nil unless an upgrade waits for its outcome; never modified
	unsaved       unsaved
	usage         usage
	machineTimers machineTimers
	noticeFailure atomic.Pointer[noticeFailure]
	snapshotBytes atomic.Int64 // bytes written so far of the current snapshot; -1 for none
	changed       func()
	closing       sync.WaitGroup // counts the goroutines that close replaced machines
	launcher      *instance.Launcher
	kept          atomic.Pointer[keptState] // of the last upgrade
	compared      atomic.Pointer[service.DigestReport]
	renumbering   atomic.Bool // the group was recovered, and its numbers may not have jumped yet (see numbers.go)
	queried       atomic.Bool // a client has read from this replica since the last call of gather
	metrics       *groupMetrics
	level         atomic.Int32                 // replicatedState.level
	skipped       atomic.Pointer[[]uint64]     // replicatedState.skipped
	limits        atomic.Pointer[codec.Limits] // replicatedState.limits
	keys          atomic.Pointer[keys.Table]   // replicatedState.keys
	consumers     consumerView                 // replicatedState.consumers
	lastSkip      atomic.Pointer[service.SkippedCommand]
	putOff        putOffReads
	retries       retries
	departure     departure

	captures       captures
	newestSnapshot atomic.Pointer[cadence.Snapshot] // never nil, and never modified
	trail          digests.Trail
	checker        stateChecker
	buildOrigin    buildOrigin
	isCuttingLog   atomic.Bool // for a new member: see formerBuild
	retention      retention
	reloadSpace    reloadSpace

	recorder recorder.Recorder // for inspection
}

// replicatedState is the state that all replicas share, apart from the machine's own.
type replicatedState struct {
	level     int // the group's feature level, see package level
	number    uint64
	time      int64
	history   engine.UUID // id of the history according to the log; users get another id (historyOf)
	active    statefile.ActiveMachine
	sessions  *sessions.Table
	keys      *keys.Table
	consumers consumers.Table
	limits    codec.Limits
	digests   digests.State
	quota     codec.Quota
	// newestEvent is the position of the last event, or a later one. Its history is not kept up.
	newestEvent service.EventPosition
	// incarnation is the newest incarnation for which no jump of the numbers is due. It is 0 below
	// level.NumbersJump.
	incarnation uint32
	// skipped are the numbers of the newest commands that the group decided to skip,
	// sorted. The slice is never modified: a snapshot may hold it.
	skipped []uint64
	// skippedAt has the positions of the newest commands and ticks that were skipped.
	// switchedAt has the positions of the newest commands and ticks for which the group
	// switched to another machine. Both lists are sorted.
	skippedAt, switchedAt []uint64
}

func newShared(c *GroupConfig, origin uint64, dir datadir.Dir, st *staging.Store, changed func()) *shared {
	s := &shared{
		cfg: c, log: c.Logger, origin: origin, openedAt: c.Now(),
		queue: applyqueue.New[applier](c.Queues.RingBytes), pending: pending.New(c.Queues.Proposals, c.Queues.ProposalBytes), retained: newRetained(c.Queues),
		dataDir: dir, staged: st, done: make(chan struct{}), loaded: make(chan struct{}),
		changed: changed, metrics: newGroupMetrics(),
		valves: newValves(c),
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.captures.replica, s.captures.slot = s, slot.New()
	s.retention.replica = s
	s.machineTimers.due.earlier = make(chan struct{}, 1)
	s.progress = progress.New(historyOf(c.Identity, FirstHistory(c.Identity.ID)), s.queue.EndGathering)
	s.putOff.none = make(chan struct{}, 1)
	s.snapshotBytes.Store(-1)
	s.newestSnapshot.Store(new(cadence.Snapshot))
	s.handle = fsmhandle.New(life.New(time.Now()))
	s.level.Store(int32(max(1, c.CreatedLevel)))
	s.limits.Store(&codec.Limits{Limits: c.Limits})
	s.keys.Store(keys.New(c.Limits))
	s.consumers.Store(new(consumers.Table))
	s.consumers.changes = notify.New()
	s.launcher = newLauncher(c, dir, func() service.Limits { return s.limits.Load().Limits })
	s.skipped.Store(new([]uint64))
	s.renumbering.Store(c.Identity.Incarnation != 0)
	return s
}

func newLauncher(c *GroupConfig, dir datadir.Dir, limits func() service.Limits) *instance.Launcher {
	l := &instance.Launcher{Dirs: instance.NewDirs(dir.FS, dir.Root), Budget: c.MachineBudget, First: c.Machine, Later: c.Machines}
	if l.Budget == nil {
		var disk budget.Gauge
		if c.TempBudget != nil {
			disk = c.TempBudget.Disk
		}
		l.Budget = budget.New(string(c.Self), nil, disk)
	}
	if c.CreatedLevel >= level.MachineLimits {
		l.Limits = limits
	}
	return l
}

// life returns the present state of the machine's life. It takes no lock.
func (s *shared) life() *life.State { return s.handle.Life() }

// whileOpen returns a context that also ends when the replica is closed.
func (s *shared) whileOpen(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	unwatch := context.AfterFunc(s.ctx, cancel)
	return ctx, func() {
		unwatch()
		cancel()
	}
}

// newApplier must be called after the engine has started. Only the goroutine of method run may
// use the result.
func newApplier(s *shared) *applier {
	a := &applier{shared: s, snapshotAtOpen: s.queue.Installed(), quarantinedAt: s.loadQuarantine(), audit: s.loadAudit()}
	s.loadUnsaved()
	s.loadCopied()
	a.stored = resultstore.Open(s.dataDir, s.log)
	a.openSkipped()
	a.loadHalt()
	if a.quarantinedAt != 0 {
		s.handle.On(life.Doubted)
	}
	return a
}

// run is the applier's goroutine.
func (a *applier) run() {
	defer close(a.done)
	defer a.closing.Wait()
	defer a.stored.Close()
	defer func() { a.runJobs(a.queue.Close()) }() // the machine is closed by now, so the waiting jobs (see queue.Do) answer with an error
	defer a.closeMachine(atClose, nil)
	var spare []engine.Entry
	for a.ctx.Err() == nil {
		t := a.queue.Take(spare)
		a.runJobs(t.Jobs)
		spare = a.advance(t)
		a.check()
		if !a.awaitWork() {
			return
		}
		a.gather()
	}
}

func (a *applier) runJobs(jobs []func(*applier)) {
	for _, f := range jobs {
		f(a)
	}
}

// awaitWork blocks until there is something to do. It returns false once the replica
// is closed.
func (a *applier) awaitWork() bool {
	var retry <-chan time.Time
	var ended <-chan struct{}
	if a.machine != nil {
		if ended = a.opened.Lost; a.skips.now.waits() || a.audit.OnProbation() {
			retry = time.After(leadEvery) // nothing announces that a term has ended, or that the log was cut
		} else if due, ok := a.retries.next(); ok {
			retry = time.After(max(time.Until(due), leadEvery)) // it may be held back
		} else if f := a.unsaved.last.Load(); f != nil {
			retry = time.After(max(f.untilRetry(a.runningSince), time.Second)) // it may be overdue, as while the machine is halted
		}
	} else if !a.life().MustStandAside() {
		retry = time.After(time.Until(a.reloadAt))
	}
	select {
	case <-a.queue.Wake():
	case <-retry:
	case <-ended:
		a.machineLost(errEndedIdle)
	case <-a.ctx.Done():
		return false
	}
	return true
}

var errEndedIdle = fmt.Errorf("%w: it ended while idle", fsm.ErrLost)

// lostIn is the error of a failed call into the machine. The error of a machine that runs
// in another process often wraps fsm.ErrLost already.
func lostIn(call string, err error) error {
	if errors.Is(err, fsm.ErrLost) {
		return fmt.Errorf("%s: %w", call, err)
	}
	return fmt.Errorf("%w: %s: %w", fsm.ErrLost, call, err)
}

// advance applies the entries taken from the queue and returns the emptied slice for
// reuse.
func (a *applier) advance(t applyqueue.Taken[applier]) []engine.Entry {
	if a.life().MustStandAside() {
		a.standAside()
		return nil
	}
	if a.machine == nil || t.Installed > a.at {
		if a.machine == nil && time.Now().Before(a.reloadAt) {
			return nil
		}
		if err := a.reload(); err != nil {
			a.machineLost(err)
			return nil
		}
		t = applyqueue.Taken[applier]{Behind: true, Through: t.Through}
	} else if a.life().Phase() == life.Halted && !a.resumeHalted() || a.mustWait() {
		return nil
	}
	end := t.Through
	if t.Behind { // earlier entries are missing: do not advance past them
		end = 0
	}
	err := a.apply(t.Entries, end)
	if err == nil && t.Behind {
		err = a.catchUp()
	}
	switch {
	case a.continueSkip(err):
		return nil
	case errors.Is(err, errHalted):
		a.enterHalted()
		return nil
	case err != nil:
		a.machineLost(err)
		return nil
	}
	a.concludeAudit()
	a.reloadSpace.noteApplied(a)
	a.snapshotIfDue()
	clear(t.Entries)
	return t.Entries
}

// catchUp reads entries from the engine's log and applies them, until all committed
// entries are applied.
func (a *applier) catchUp() error {
	for a.ctx.Err() == nil && !a.queue.EndBehind(a.at) {
		a.runJobs(a.queue.TakeJobs())
		if a.machine == nil {
			return nil // one of the jobs (see queue.Do) has found that the machine is lost
		}
		if a.life().MustStandAside() {
			return life.ErrAside
		}
		entries, through, err := a.source.entries(a.at+1, catchUpBytes)
		var gone *engine.CompactedError
		switch {
		case errors.As(err, &gone):
			if err := a.reloadFromSnapshot(gone); err != nil {
				return err
			}
			continue
		case err != nil:
			return fmt.Errorf("read log from %d: %w", a.at+1, err)
		case len(entries) == 0 && through <= a.at:
			return nil // the log cannot be read that far yet; the next announcement wakes this goroutine
		}
		if err := a.lookAhead(); err != nil {
			return err
		}
		if err := a.apply(entries, through); err != nil {
			return err
		}
		a.snapshotIfDue()
	}
	return nil
}

// reloadFromSnapshot is called when a snapshot has replaced the next entries in the log.
func (a *applier) reloadFromSnapshot(gone *engine.CompactedError) error {
	at, r, err := a.source.openSnapshot()
	if err == nil {
		_ = r.Close()
	}
	switch {
	case err != nil && !errors.Is(err, engine.ErrNoSnapshot):
		return fmt.Errorf("open snapshot: %w", err)
	case at <= a.at:
		return fmt.Errorf("entries after %d %s: %w", a.at, health.NotCovered, gone)
	}
	return a.reload()
}

const catchUpBytes = 4 << 20

// apply executes entries in batches, then advances to the position "end". The positions between
// the last entry and "end" have no commands: the engine uses them itself. The last batch advances
// over them at once. If it did not, a caller could get its answer while the replica still counts
// as replaying.
func (a *applier) apply(entries []engine.Entry, end engine.Position) error {
	for i := 0; i < len(entries); {
		n := 0
		for bytes := 0; i+n < len(entries) && n < a.pace.limit() && bytes < batchBytesMax; n++ {
			bytes += len(entries[i+n].Data)
		}
		to := entries[i+n-1].Position
		// Extend the last batch up to the position "end". But a batch that a durable machine
		// has stored must keep its position, or it would be executed again.
		if i+n == len(entries) && to > a.machineStoredTo {
			to = max(to, end)
		}
		if err := a.applyBatch(entries[i:i+n], to); err != nil {
			return err
		}
		i += n
	}
	a.advanceTo(end)
	return a.checkSkip()
}

const (
	batchMax      = 4096
	batchBytesMax = 4 << 20
)

// batchPace shortens batches for a slow machine: each call must end in time, and a
// command is answered only when its whole batch has been executed.
type batchPace struct {
	halvings int // how many times batchMax is halved
}

func (p *batchPace) limit() int { return batchMax >> p.halvings }

// observe adjusts the pace after a batch of n entries. It gets the time that the machine
// took for the batch, and the longest time allowed for one call.
func (p *batchPace) observe(n int, took, limit time.Duration) {
	switch {
	case took > limit/4 && n > 1:
		for p.halvings < batchHalvings && took*time.Duration(p.limit()) > limit/4*time.Duration(n) {
			p.halvings++
		}
	case p.halvings > 0 && took < limit/16:
		p.halvings--
	}
}

const batchHalvings = 12 // enough to get down to one entry

// FirstHistory is a group's history until it is restored or recovered.
func FirstHistory(group engine.UUID) engine.UUID {
	h := sha256.Sum256(append([]byte("diarchy history\x00"), group[:]...))
	return engine.UUID(h[:16])
}

// historyOf returns the id of the history that users see. It is a hash of the id in the log and of
// the group's incarnation. A recovery from a lost quorum increases the incarnation, so users then
// see a new history.
func historyOf(g engine.GroupIdentity, agreed engine.UUID) engine.UUID {
	if g.Incarnation == 0 {
		return agreed
	}
	h := sha256.Sum256(binary.LittleEndian.AppendUint32(agreed[:], g.Incarnation))
	return engine.UUID(h[:16])
}

package replica

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica/internal/applyqueue"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/resultstore"
)

// applier runs a group's committed entries on its machine. It keeps the sessions, the time and the command numbers, and
// starts and closes machines. Snapshots, divergence, crashes and upgrades each have a part of their own.
//
// One goroutine (run) owns the applier. Other goroutines use only its struct "shared". To use the other fields, they pass
// a function to queue.Do, which the applier's goroutine then calls. A machine that hangs blocks only this goroutine: the
// engine continues to store and vote.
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
	execution

	// Each part owns the state of one subject. It builds on the execution, and cannot apply entries or start a machine.
	snapshots  snapshotter
	divergence divergenceDetector
	crashes    crashHandler
	upgrades   upgrader

	snapshotAtOpen engine.Position // of the engine's snapshot when this replica opened

	// What is known of the machine, and when the next one starts (restart.go).
	storedCalls storedCalls
	stored      resultstore.Store
	reopens     failedReopens
	toldOf      map[string]bool // the capabilities that the log has named as missing
	stepCtx     context.Context // ctx, for Apply: it counts the timers that fire
	reloadAt    time.Time       // when the next machine may start
	backoff     time.Duration   // the last pause after a loss

	// The batch in hand.
	early        earlyOutputs
	skipTick     bool   // the group has decided to skip the tick of the control entry in hand
	controlValue []byte // the Receipt.Value for the proposer of the control entry in hand
	pace         batchPace
	executedAt   time.Time // when the machine got its last batch
}

// assembleApplier connects an applier with its parts. It reads nothing from the disk.
func assembleApplier(s *shared) *applier {
	a := &applier{execution: execution{shared: s}}
	a.snapshots = snapshotter{execution: &a.execution, onLost: a.machineLost}
	a.divergence = divergenceDetector{execution: &a.execution, snapshots: &a.snapshots}
	a.crashes = crashHandler{execution: &a.execution, audit: &a.divergence.audit, onLost: a.machineLost}
	a.upgrades = upgrader{execution: &a.execution, snapshots: &a.snapshots, runJobs: a.runQueuedJobs}
	return a
}

// newApplier must be called after the engine has started. Only the goroutine of method run may
// use the result.
func newApplier(s *shared) *applier {
	a := assembleApplier(s)
	a.snapshotAtOpen, a.divergence.quarantinedAt, a.divergence.audit = s.queue.Installed(), s.loadQuarantine(), s.loadAudit()
	s.loadSnapshotFailure()
	s.loadCopied()
	a.stored = resultstore.Open(s.dataDir, s.log)
	a.crashes.openSkipped()
	a.crashes.loadHalt()
	if a.divergence.quarantinedAt != 0 {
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

// runQueuedJobs keeps other goroutines from waiting for the end of a long step.
func (a *applier) runQueuedJobs() { a.runJobs(a.queue.TakeJobs()) }

// awaitWork blocks until there is something to do. It returns false once the replica
// is closed.
func (a *applier) awaitWork() bool {
	var retry <-chan time.Time
	var ended <-chan struct{}
	if a.machine != nil {
		if ended = a.opened.Lost; a.crashes.skipping.waits() || a.divergence.audit.OnProbation() {
			retry = time.After(leadEvery) // nothing announces that a term has ended, or that the log was cut
		} else if due, ok := a.retries.next(); ok {
			retry = time.After(max(time.Until(due), leadEvery)) // it may be held back
		} else if f := a.snapshotFailures.last.Load(); f != nil {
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
		if a.reloadGuard.IsPutOff(a.source.status().Snapshot, a.launcher.Budget.Disk) {
			a.planStart(pauseGrowing)
			return nil
		}
		if err := a.reload(); err != nil {
			a.machineLost(err)
			return nil
		}
		t = applyqueue.Taken[applier]{Behind: true, Through: t.Through}
	} else if a.life().Phase() == life.Halted && !a.resumeHalted() || a.crashes.mustWait() {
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
		a.reloadGuard.End()
		a.crashes.enterHalted()
		return nil
	case err != nil:
		a.machineLost(err)
		return nil
	}
	if a.divergence.concludeAudit() {
		a.publish()
	}
	if a.reloadGuard.IsReloading() {
		a.reloadGuard.Reach(a.at, a.source.status().Last)
	}
	a.reloadSpace.noteApplied(a)
	a.snapshotIfDue()
	clear(t.Entries)
	return t.Entries
}

// catchUp reads entries from the engine's log and applies them, until all committed
// entries are applied.
func (a *applier) catchUp() error {
	for a.ctx.Err() == nil && !a.queue.EndBehind(a.at) {
		a.runQueuedJobs()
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
		if err := a.crashes.lookAhead(); err != nil {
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
		if err := a.reloadGuard.Shortage(); err != nil {
			return err
		}
		n, limit := 0, min(a.pace.limit(), a.reloadGuard.BatchLimit(batchMax))
		for bytes := 0; i+n < len(entries) && n < limit && bytes < batchBytesMax; n++ {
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
	return a.crashes.checkSkip()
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

// On a follower, usually nobody waits for the results of commands. So its applier collects
// commands for gatherFor, and then lets the machine execute them together. Otherwise each batch
// that the leader commits, up to thousands a second, would wake the applier, and also the
// machine's process if the machine is a plugin.
const gatherFor = 10 * time.Millisecond

// gather pauses until gatherFor has passed since the machine got its last batch. The pause
// ends early if a goroutine waits for a command or for the progress of this replica. There is
// no pause while clients read from this replica, so that they see new states sooner.
func (a *applier) gather() {
	if a.machine == nil || a.pending.Len() > 0 {
		return
	}
	rest := gatherFor - time.Since(a.executedAt)
	if rest <= 0 || a.queried.Swap(false) || !a.queue.StartGathering() || a.isAwaited() {
		return
	}
	timer := time.NewTimer(rest)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-a.queue.Wake():
	case <-a.ctx.Done():
	}
}

func (s *shared) isAwaited() bool {
	return s.pending.Len() > 0 || s.progress.IsAwaited() || s.events.IsAwaited() || s.calls.IsAwaited()
}

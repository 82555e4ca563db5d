package replica

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/replica/internal/cadence"
	"github.com/diarchy/diarchy/internal/node/replica/internal/events"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
	"github.com/diarchy/diarchy/storage"
)

// A snapshotter decides when a replica takes a snapshot, and captures the state for that and for every other purpose.
// Package cadence has the rules for what is due. Only the applier's goroutine uses it.
type snapshotter struct {
	*execution
	onLost func(error) // closes the state machine, which has died in a capture

	schedule    cadence.Schedule
	loan        *snapshotLoan   // nil unless a follower was asked for the snapshot that is due
	heldUntil   engine.Position // the state machine has caught up after its last capture at this position
	unsupported bool            // the state machine has no snapshots
}

// snapshotConditions is what the applier's other parts contribute to the schedule.
type snapshotConditions struct {
	isBuildInDoubt bool // a new build is being audited, or its audit has a finding
	isSkipping     bool // the state machine is being restarted to skip a command
}

// snapshotIfDue is called between two batches.
func (a *applier) snapshotIfDue() {
	a.stored.Prune(a.newestSnapshot.Load().At)
	a.snapshots.takeIfDue(snapshotConditions{isBuildInDoubt: a.divergence.isBuildInDoubt(), isSkipping: a.crashes.skipping != nil})
}

// takeIfDue starts a snapshot if one is due. It is written beside later commands.
func (sn *snapshotter) takeIfDue(c snapshotConditions) {
	// The slot comes first, because the snapshot that is being written changes what is due.
	if sn.unsupported || sn.isDistrusted() || sn.captures.areBusy() {
		return
	}
	due, early := sn.isDue(c)
	if !due || !sn.life().IsSound() {
		return
	}
	if sn.kept.Load().isUnfinished() {
		return // after a crash, only a replay from the last snapshot could finish it
	}
	if sn.needsOldSnapshot() || sn.leavesToFollower(c) {
		return
	}
	hold := sn.captures.tryReserve(forOwnSnapshot)
	if hold == nil {
		return // another snapshot is being written
	}
	// A try that has not failed again ends the failure, even if the engine has not asked for the bytes. Otherwise it would
	// be due forever. One that a crash of a command has interrupted proves nothing.
	before := sn.snapshotFailures.last.Load()
	end := func(err error) {
		sn.clearSnapshotFailure(func(f *failedSnapshot) bool {
			return f == before && sn.ctx.Err() == nil && !errors.Is(err, engine.ErrMachineDown)
		})
		hold.Release()
	}
	w, at, err := sn.capture(sn.ctx, false)
	if err != nil {
		end(err)
		sn.unsupported = errors.Is(err, engine.ErrUnsupported)
		if sn.unsupported {
			sn.log.Warn("no snapshots are possible, so the log of this group grows without limit", "err", err)
		}
		return
	}
	sn.schedule.Restart(at)
	var recent events.Excerpt
	if early && !sn.opened.Capabilities.Durable {
		recent = sn.events.Excerpt(savedEventBytes)
	}
	go func() {
		_, err := sn.storeSnapshot(sn.ctx, w, at)
		if err == nil {
			sn.retention.saveEvents(recent, at)
		} else if sn.ctx.Err() == nil {
			sn.log.Error("snapshot failed", "position", at, "err", err)
		}
		end(err)
	}()
}

// isDue reports whether enough was applied since the last snapshot, or the backoff after a failure has ended.
// An early snapshot is due only because of what the log costs.
func (sn *snapshotter) isDue(c snapshotConditions) (due, early bool) {
	if f := sn.snapshotFailures.last.Load(); f != nil {
		return f.untilRetry(sn.runningSince) <= 0, false
	}
	newest, volatile := sn.newestSnapshot.Load(), sn.source.volatile()
	sn.schedule.Cover(newest.At, sn.at)
	if sn.schedule.IsDue(newest, volatile, time.Now) {
		return true, false
	}
	// Until the next snapshot, the former build can undo what a replay has changed.
	if volatile || sn.at < sn.replayTo || c.isBuildInDoubt {
		return false, false
	}
	sn.schedule.Measure(sn.at, sn.source.logBytes, time.Now)
	early = sn.schedule.IsDueEarly(newest, sn.usage.now.Size, time.Now) // only this goroutine writes the usage
	return early, early
}

// countWork tells the schedule how long a call has taken. A durable state machine does not repeat it after a restart.
func (sn *snapshotter) countWork(took time.Duration) {
	if !sn.opened.Capabilities.Durable {
		sn.schedule.AddWork(took)
	}
}

// noteLoaded tells the schedule how large the snapshot is. A durable state machine may not have read it.
func (sn *snapshotter) noteLoaded(p *statefile.PayloadReader, at engine.Position) {
	if sn.newestSnapshot.Load().At != at {
		sn.newestSnapshot.Store(&cadence.Snapshot{At: at, Bytes: max(p.BytesRead.Load(), sn.cfg.SnapshotBytes())})
	}
}

// retention keeps early snapshots from shortening the history that a replica keeps. It is safe for concurrent use.
type retention struct {
	replica *shared
	enabled bool // the operator has not chosen the interval; set once, before the engine starts

	// These describe the snapshot that is being stored.
	at        atomic.Uint64
	requested atomic.Bool // whoever has asked for it expects a shorter log
}

// forEngine returns engine.Config.Retain.
func (r *retention) forEngine() func([]engine.StoredSnapshot) []int {
	if !r.enabled {
		return nil
	}
	return r.choose
}

func (r *retention) choose(all []engine.StoredSnapshot) (keep []int) {
	if len(all) == 0 || r.replica.keepsLogShort() {
		return nil
	}
	if !r.requested.Load() {
		keep = cadence.ForHistory(all)
	}
	if f := r.replica.feed.Load(); f != nil {
		era := r.at.Load() - uint64(all[len(all)-1].At) // an engine counts from the beginning of its era
		keep = append(keep, cadence.ForBackup(all, engine.Position(max(uint64(f.Stored()), era)-era))...)
	}
	return keep
}

// eventsFile has the events from before an early snapshot, which a restart would otherwise have got from its replay. It
// is a cache, and is not synced.
const eventsFile = "events.cache"

const savedEventBytes = 4 << 20

// saveEvents is called when the snapshot at a position is durable.
func (r *retention) saveEvents(before events.Excerpt, at engine.Position) {
	if before.IsEmpty() || r.replica.keepsLogShort() {
		return
	}
	dir := r.replica.dataDir
	f, err := storage.Create(dir.FS, dir.Path(eventsFile))
	if err == nil {
		_, err = f.Write(before.Encode(at))
		_ = f.Close() // the checksum finds what is lost
	}
	if err != nil {
		r.replica.log.Warn("after a restart, this replica will lack the events from before its snapshot", "err", err)
	}
}

// loadEvents is called when the ring of events has started again at a snapshot.
func (r *retention) loadEvents(at engine.Position) {
	if !r.enabled || at == 0 {
		return
	}
	dir := r.replica.dataDir
	if b, err := storage.ReadFile(dir.FS, dir.Path(eventsFile)); err == nil {
		r.replica.events.Refill(b, at)
	}
}

// dropEvents is called after each snapshot. A file that stays is of no use, and does no harm.
func (r *retention) dropEvents() {
	if dir := r.replica.dataDir; r.replica.emits.Load() {
		_ = dir.FS.Remove(dir.Path(eventsFile))
	}
}

package replica

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/budget"
)

// reloadSpace foresees that a running durable machine could not load its state again (old_files.go). It keeps the facts
// that only the disk can tell, so that a status request touches no file. It is safe for concurrent use.
type reloadSpace struct {
	dir        atomic.Pointer[usedDir]
	isPlanned  atomic.Bool // a measurement of that directory
	fileBytes  atomic.Int64
	walBytes   atomic.Int64                   // the part of fileBytes that is a WAL
	unreadable atomic.Pointer[unreadablePast] // nil unless the last check of the snapshot and the log has failed
}

// A usedDir is the directory of the running machine. A deploy brings another.
type usedDir struct {
	path  string
	since time.Time
}

// An unreadablePast is the error of reading a snapshot or the log after it. A newer snapshot replaces both.
type unreadablePast struct {
	snapshot engine.Position
	err      error
}

const (
	// measureFilesAfter is the time from a change of the files to their measurement.
	measureFilesAfter = 10 * time.Second
	// settlesWithin is the time in which a new machine's files are measured, and a new build begins its snapshot.
	settlesWithin = time.Minute
)

// noteApplied plans a measurement. An idle replica makes none.
func (r *reloadSpace) noteApplied(a *applier) {
	if !a.opened.Capabilities.Durable {
		return
	}
	if dir := r.dir.Load(); dir == nil || dir.path != a.machineDir {
		r.dir.Store(&usedDir{a.machineDir, time.Now()})
	}
	if s := a.shared; !r.isPlanned.Swap(true) {
		time.AfterFunc(measureFilesAfter, func() {
			if r.isPlanned.Store(false); s.ctx.Err() == nil {
				r.fileBytes.Store(s.dataDir.BytesIn(r.dir.Load().path))
				r.walBytes.Store(s.launcher.Dirs.WALBytes())
			}
		})
	}
}

// WhyNoReload says why the state of a durable machine would fit nowhere on the node's disk if it had to be loaded again, or
// returns "". It takes this replica's status, and never waits for the disk.
func (g *Group) WhyNoReload(status *service.ReplicaStatus, disk service.Room) string {
	return g.a.reloadSpace.whyNone(g.a.shared, status, disk)
}

func (r *reloadSpace) whyNone(s *shared, status *service.ReplicaStatus, disk service.Room) string {
	m, files := &status.Machine, r.fileBytes.Load()
	opened, _ := s.handle.OpenedAs()
	if !opened.Capabilities.Durable || files <= emptyFilesBytesMax || m.State != "running" {
		return ""
	}
	if m.Trial != nil || m.Upgrade != nil || min(time.Since(m.Since), time.Since(r.dir.Load().since)) < settlesWithin {
		return "" // the files of two versions may share the disk
	}
	load := budget.Replacement{Disk: disk, OldBytes: files, NewBytes: max(files, s.newestSnapshot.Load().Bytes), Old: budget.Reproducible}
	doubt := r.knownDoubt(s, status)
	if doubt != nil {
		load.Old = budget.Irreplaceable
	}
	if load.Placement() == budget.Nowhere {
		return whyNowhere(load, doubt)
	}
	load.NewBytes = max(files-r.walBytes.Load(), s.newestSnapshot.Load().Bytes)
	if lacks := load.LacksForWAL(); lacks > 0 && opened.Capabilities.SQL {
		return fmt.Sprintf("a replay needs up to %d MiB of disk for SQLite's WAL, which is %.1f MiB more than it would have", budget.WALBytes>>20, float64(lacks)/(1<<20))
	}
	return ""
}

// knownDoubt is the error of oldFiles.standing, as far as that is known without reading, and is likely to last.
func (r *reloadSpace) knownDoubt(s *shared, status *service.ReplicaStatus) error {
	switch past := r.unreadable.Load(); {
	case s.source.volatile():
		return errLogInMemory
	case status.SnapshotProgress >= 0 && !s.snapshotsFail(): // that snapshot ends the other doubts
		return nil
	case past != nil && past.snapshot == status.Snapshot:
		return past.err
	case s.buildOrigin.get().NeedsFormerBuild(status.Snapshot):
		return errOtherBuild
	}
	return nil
}

// guardReload is called when a state machine has its first state, or is about to load it into an empty directory. It gets
// the disk as it was before any old files were deleted.
func guardReload(x *execution, areFilesNew bool, before service.Room) {
	if !x.opened.Capabilities.Durable || x.isPlayback() || x.source.volatile() {
		return
	}
	x.reloadGuard.Begin(x.source.status().Last)
	if areFilesNew {
		x.reloadGuard.Watch(x.ctx, x.launcher.Budget, x.machine, before)
	}
}

// mustDiscardReload reports whether the files of a state machine that was lost with an error have filled the disk, and may go.
func mustDiscardReload(a *applier, err error) bool {
	if a.reloadGuard.IsWatching() {
		return a.reloadGuard.IsToBlame(err) && a.dataDir.BytesIn(a.machineDir) > emptyFilesBytesMax
	}
	// These files are from before the state machine's start, as when the node has restarted within a reload.
	if !a.reloadGuard.IsReloading() || !budget.IsFilledByWAL(a.launcher.Budget.Disk(), a.launcher.Dirs.WALBytes()) {
		return false
	}
	standing, _ := oldFilesOf(a, max(a.queue.Committed(), a.machineGotTo)).standing(a.ctx)
	return standing != budget.Irreplaceable
}

// discardReload closes the state machine, and deletes its files.
func discardReload(a *applier, cause error) {
	files, wal := a.dataDir.BytesIn(a.machineDir), a.launcher.Dirs.WALBytes()
	advice := "add disk space on this node, or move another replica off it, and the reload starts again"
	if wal > budget.WALBytes {
		advice += "; 'diarchy group rebuild' copies a running replica's state with less replay; a build with the current SDK bounds its WAL"
	}
	err := fmt.Errorf("its reload would have filled the disk, and was discarded at %.1f MiB, of which %.1f MiB were the WAL: %s",
		float64(files)/(1<<20), float64(wal)/(1<<20), advice)
	a.metrics.lost(cause)
	a.closeMachine(toFreeDisk, err)
	pause := a.reloadGuard.NoteDiscard(files, a.source.status().Snapshot, a.launcher.Budget.Disk())
	a.log.Error("machine lost", "err", err, "cause", cause, "retry_in", pause)
}

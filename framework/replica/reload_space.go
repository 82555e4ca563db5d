package replica

import (
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/budget"
	"github.com/diarchy/diarchy/framework/service"
)

// reloadSpace foresees that a running durable machine could not load its state again (old_files.go). It keeps the facts
// that only the disk can tell, so that a status request touches no file. It is safe for concurrent use.
type reloadSpace struct {
	dir        atomic.Pointer[usedDir]
	isPlanned  atomic.Bool // a measurement of that directory
	fileBytes  atomic.Int64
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
	if opened, _ := s.handle.OpenedAs(); !opened.Capabilities.Durable || files <= emptyFilesBytesMax || m.State != "running" {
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
	if load.Placement() != budget.Nowhere {
		return ""
	}
	return whyNowhere(load, doubt)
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

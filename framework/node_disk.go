package framework

import (
	"errors"
	"io/fs"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/storage"
)

// diskUse measures how much space the node's files need. It measures only when asked,
// and in the background, because a disk that hangs must not delay the caller.
type diskUse struct {
	dir      *dataDir
	replicas *replicaSet
	faults   *engine.DiskFaults

	mu      sync.Mutex
	running chan struct{} // closed when the present measurement has ended; nil if there is none
	last    diskReport
}

type diskReport struct {
	at         time.Time
	known      bool // the fields "free" and "size" are known
	free, size uint64
	replicas   map[engine.UUID]replicaBytes
}

type replicaBytes struct{ log, snapshots, largestSnapshot int64 }

const (
	measureEvery = 15 * time.Second
	measureWait  = 100 * time.Millisecond // how long a caller waits for a measurement
)

// get returns the newest measurement. If that one is old, get first starts another
// measurement and waits for it briefly.
func (u *diskUse) get() diskReport {
	if u.dir.volatile {
		return diskReport{}
	}
	u.mu.Lock()
	if u.running == nil && time.Since(u.last.at) >= measureEvery {
		u.running = make(chan struct{})
		go func() {
			r := u.measure()
			u.mu.Lock()
			u.last = r
			close(u.running)
			u.running = nil
			u.mu.Unlock()
		}()
	}
	running := u.running
	u.mu.Unlock()
	if running != nil {
		timer := time.NewTimer(measureWait)
		defer timer.Stop()
		select {
		case <-running:
		case <-timer.C:
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.last
}

func (u *diskUse) measure() diskReport {
	r := diskReport{replicas: map[engine.UUID]replicaBytes{}}
	r.free, r.size, r.known = u.dir.space(u.faults)
	for id := range u.replicas.all().byID {
		r.replicas[id] = u.dir.sizeOf(id)
	}
	r.at = time.Now()
	return r
}

// space returns the free space and the size of the directory's disk, if they are known.
func (d *dataDir) space(faults *engine.DiskFaults) (free, size uint64, known bool) {
	free, size, known = d.fs.Free(d.path)
	if faults != nil && errors.Is(faults.Store(), syscall.ENOSPC) {
		free = 0
	}
	return free, size, known
}

// sizeOf adds up the files of a replica's engines. Files in a directory whose name begins with "snap"
// count as snapshots, because both engines keep their snapshots there. sizeOf ignores
// files that the engine removes in the meantime.
func (d *dataDir) sizeOf(id engine.UUID) (b replicaBytes) {
	dir := filepath.Join(d.groupPath(id), replicaDir)
	entries, _ := d.fs.List(dir)
	for _, e := range entries {
		if replica.IsEraDir(e.Name()) {
			b.add(d.fs, filepath.Join(dir, e.Name()))
		}
	}
	return b
}

func (b *replicaBytes) add(fsys storage.FS, dir string) {
	_ = storage.WalkDir(fsys, dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return nil
		}
		info, err := e.Info()
		if err != nil {
			return nil
		}
		inside := strings.TrimPrefix(path, dir)
		if strings.Contains(filepath.ToSlash(filepath.Dir(inside)), "/snap") {
			b.snapshots += info.Size()
			b.largestSnapshot = max(b.largestSnapshot, info.Size())
		} else {
			b.log += info.Size()
		}
		return nil
	})
}

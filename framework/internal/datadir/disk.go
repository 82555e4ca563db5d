package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/storage"
)

// Room returns the directory's disk, without a reserve. What downloads have borrowed counts as free.
func (d *Dir) Room(faults *engine.DiskFaults, borrowed int64) service.Room {
	free, size, known := d.Space(faults)
	if d.Volatile || !known || size == 0 {
		return service.Room{}
	}
	return service.Room{Limit: "the disk of data_dir", Size: int64(min(size, 1<<62)), Free: int64(min(free, 1<<62)) + borrowed}
}

// Space returns the free space and the size of the directory's disk, if they are known.
func (d *Dir) Space(faults *engine.DiskFaults) (free, size uint64, known bool) {
	free, size, known = d.fs.Free(d.path)
	if faults != nil && errors.Is(faults.Store(), syscall.ENOSPC) {
		free = 0
	}
	return free, size, known
}

// SizeOf adds up the files of a replica's engines. Files in a directory whose name begins with "snap"
// count as snapshots, because both engines keep their snapshots there. SizeOf ignores
// files that the engine removes in the meantime.
func (d *Dir) SizeOf(id engine.UUID) (b health.Files) {
	dir := d.replicaPath(id)
	entries, _ := d.fs.List(dir)
	for _, e := range entries {
		if replica.IsEraDir(e.Name()) {
			addSizes(&b, d.fs, filepath.Join(dir, e.Name()))
		}
	}
	return b
}

func addSizes(b *health.Files, fsys storage.FS, dir string) {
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
			b.Snapshots += info.Size()
			b.LargestSnapshot = max(b.LargestSnapshot, info.Size())
		} else {
			b.Log += info.Size()
		}
		return nil
	})
}

// WriteProbe makes one small write durable.
func (d *Dir) WriteProbe() error {
	if err := d.Presence.Check(); err != nil {
		return err
	}
	f, err := d.fs.OpenFile(d.join(probeFile), os.O_RDWR|os.O_CREATE)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.WriteAt([]byte("\n"), 0); err != nil {
		return err
	}
	return f.Sync()
}

//go:build !diarchy_nowal && !diarchy_nooldstores

package oldstore

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/diarchy/diarchy/internal/base/files/glob"
	"github.com/diarchy/diarchy/internal/base/hlog"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/storage"
	wal "github.com/hashicorp/raft-wal"
	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/metrics"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

func openWAL(path string, c WALConfig) (logstore.Backend, error) {
	return openWALWith(storage.OS, path, c)
}

// openWALWith creates and syncs the directory through dirs, so that a test can make that fail.
func openWALWith(dirs storage.FS, path string, c WALConfig) (logstore.Backend, error) {
	if err := storage.MkdirAll(dirs, path, 0o700); err != nil {
		return nil, fmt.Errorf("make log directory: %w", err)
	}
	meta := filepath.Join(path, metadb.FileName)
	segments := glob.In(path, "*.wal") // by age: only the newest two can have unsynced data
	if err := forgetCached(append(segments[max(0, len(segments)-2):], meta)...); err != nil {
		return nil, err
	}
	if err := checkBolt(meta); err != nil {
		return nil, err
	}
	// If wal.Open fails, for example on a full disk, raft-wal leaves its metadata file open and
	// locked. The next attempt would then wait for that lock forever. So this function creates
	// the metadata store itself, to be able to close it if wal.Open fails.
	db := &metadb.BoltMetaDB{}
	w, err := wal.Open(path, wal.WithMetaStore(db), wal.WithSegmentFiler(newWALFiles(path, walfs.New())), wal.WithSegmentSize(cmp.Or(c.FileBytes, wal.DefaultSegmentSize)),
		wal.WithLogger(hlog.New(c.Log, "raft-wal", slog.LevelWarn)), wal.WithMetricsCollector(c.Counters))
	if err != nil {
		_ = db.Close()
		return nil, fmt.Errorf("open log store %s: %w", path, err)
	}
	// raft-wal syncs the name of a new file at the first append, but not if another process created the file.
	if err := dirs.SyncDir(path); err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return w, nil
}

// NewWALCounters collects raft-wal's metrics, which otherwise go to a process-wide sink.
func NewWALCounters() Counters {
	return walCounters{metrics.NewAtomicCollector(wal.MetricDefinitions)}
}

type walCounters struct{ *metrics.AtomicCollector }

func (c walCounters) Values() map[string]uint64 { return c.Summary().Counters }

// walFiles opens raft-wal's files, and works around a fault of its recovery.
//
// raft-wal seals its newest file when the file is full, or when entries are deleted from its end.
// Then it records the seal in its metadata and begins the next file. If the process stops between
// these steps, raft-wal v0.4.1 finds a sealed file where it expects an open one, and refuses every
// append for good. So walFiles replaces that file by a copy without the seal. The seal itself
// cannot be kept, because a power cut may have torn it.
type walFiles struct {
	*segment.Filer
	dir string
	vfs types.VFS
}

// unsealingDir holds the copy until it is complete.
const unsealingDir = "unsealing.tmp"

func newWALFiles(dir string, vfs types.VFS) walFiles {
	return walFiles{segment.NewFiler(dir, vfs), dir, vfs}
}

// RecoverTail implements types.SegmentFiler.
func (f walFiles) RecoverTail(info types.SegmentInfo) (types.SegmentWriter, error) {
	tail, err := f.Filer.RecoverTail(info)
	if err != nil {
		return nil, err
	}
	sealed, _, err := tail.Sealed()
	if err == nil && !sealed {
		return tail, nil
	}
	if err = errors.Join(err, tail.Close()); err == nil {
		err = f.unseal(info)
	}
	if err != nil {
		// %v: after os.ErrNotExist, raft-wal would begin an empty file.
		return nil, fmt.Errorf("reopen the sealed log file %s: %v", segment.FileName(info), err)
	}
	return f.Filer.RecoverTail(info)
}

func (f walFiles) unseal(info types.SegmentInfo) error {
	info.MinIndex = info.BaseIndex // the file still has the entries that were deleted from its beginning
	entries, err := f.readTail(info)
	if err != nil {
		return err
	}
	// The copy's limit is above its size, or the copy would be sealed too.
	const perEntry, perFile = 32, 4096 // more than raft-wal's headers, padding and index need
	info.SizeLimit = perFile
	for _, e := range entries {
		info.SizeLimit += uint32(len(e.Data)) + perEntry
	}
	tmp, name := filepath.Join(f.dir, unsealingDir), segment.FileName(info)
	if err := errors.Join(os.RemoveAll(tmp), os.Mkdir(tmp, 0o700)); err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	w, err := newWALFiles(tmp, f.vfs).Create(info)
	if err != nil {
		return err
	}
	if err := errors.Join(w.Append(entries), w.Close()); err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(tmp, name), filepath.Join(f.dir, name)); err != nil {
		return err
	}
	return storage.OS.SyncDir(f.dir)
}

// readTail returns the entries of the newest file.
func (f walFiles) readTail(info types.SegmentInfo) (entries []types.LogEntry, err error) {
	tail, err := f.Filer.RecoverTail(info)
	if err != nil {
		return nil, err
	}
	defer tail.Close()
	for i := info.BaseIndex; i <= tail.LastIndex(); i++ {
		buf, err := tail.GetLog(i)
		if err != nil {
			return nil, fmt.Errorf("read entry %d: %w", i, err)
		}
		entries = append(entries, types.LogEntry{Index: i, Data: bytes.Clone(buf.Bs)})
		_ = buf.Close() // returns the buffer to a pool
	}
	return entries, nil
}

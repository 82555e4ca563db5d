package raftengine

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/durable"
	"github.com/diarchy/diarchy/internal/hlog"
	"github.com/diarchy/diarchy/vsrengine/journal"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/metrics"
	"go.etcd.io/bbolt"
)

// backend stores raft's log and the few values that raft keeps beside it, such as its term and
// its vote.
type backend interface {
	raft.LogStore
	raft.StableStore
	io.Closer
}

// repairer is a backend that reports damaged entries and can repair its log.
type repairer interface {
	backend
	// damage returns what is damaged above an index. It may read the whole log.
	damage(above uint64) (damage, error)
	// repair rewrites damaged entries. It returns errAppendOnly, even for an empty list, if the
	// store can only append.
	repair(logs []*raft.Log) error
	// cut durably removes the entry at the given index and all later entries.
	cut(index uint64) error
}

type damage struct {
	lost []uint64 // indexes of the entries that cannot be read, ascending
	// end is the last entry that this log ever stored. It may be beyond the log's current end.
	end entryID
	// uncertain is true if there is also damage whose place in the log is unknown.
	uncertain bool
}

// entryID identifies an entry of raft's log. Two logs that both have the entry are equal up to
// this entry.
type entryID struct{ term, index uint64 }

// The method "before" reports whether a log that ends at entry a is older than one that
// ends at entry b. raft compares logs in the same way.
func (a entryID) before(b entryID) bool {
	return a.term < b.term || a.term == b.term && a.index < b.index
}

// The name of each store's files in the replica's directory.
const (
	walDir   = "wal"
	boltFile = "raft.db"
)

var storePlaces = map[string]string{storeJournal: journalDir, storeWAL: walDir, storeBolt: boltFile}

// storeOf returns the kind of the replica's log store. An existing log keeps its kind. A new
// replica gets the configured kind, or the standard kind if none is configured. If the log of
// an existing replica is missing, storeOf returns an error: the replica has also forgotten
// its votes, so it must not start with an empty log.
func storeOf(configured, standard, dir string) (kind string, fresh bool, err error) {
	if dir == "" {
		return storeMemory, true, nil
	}
	for _, k := range []string{storeJournal, storeWAL, storeBolt} {
		found, err := exists(filepath.Join(dir, storePlaces[k]))
		if err != nil {
			return "", false, fmt.Errorf("look for a log: %w", err)
		}
		if k == storeBolt && isRefusal(filepath.Join(dir, boltFile)) {
			continue
		}
		if found && kind != "" {
			return "", false, fmt.Errorf("%s holds two logs, %s and %s: one belongs to another replica; move it back to that replica's directory", dir, storePlaces[kind], storePlaces[k])
		}
		if found {
			kind = k
		}
	}
	if kind != "" && configured != "" && configured != kind {
		return "", false, fmt.Errorf("option %s = %q, but this replica keeps its log in %q (%s): set it back", logStoreOption, configured, kind, filepath.Join(dir, storePlaces[kind]))
	}
	// The log is created before the snapshot directory. So if only the snapshot directory
	// exists, the log was lost.
	began, err := exists(filepath.Join(dir, snapshotDir))
	if err != nil {
		return "", false, fmt.Errorf("look for snapshots: %w", err)
	}
	switch {
	case kind == "" && began:
		return "", false, fmt.Errorf("the log of this replica is missing from %s, and its votes with it: %w", dir, errForgotten)
	case kind == "" && configured == "":
		kind = standard
	case kind == "":
		kind = configured
	}
	return kind, !began, nil
}

// refusalText is the content of a file beside the journal. Releases up to commit 1c9bfe5 know
// no journal and look for a log in that file. Because of this text they refuse to start,
// instead of creating an empty log.
const refusalText = "The log of this replica is in the directory named journal. A release that looks for it here is too old for it.\n"

func refuseOlderReleases(dir string) error {
	path := filepath.Join(dir, boltFile)
	if found, err := exists(path); found || err != nil {
		return err
	}
	return durable.WriteFile(path, []byte(refusalText), 0o600)
}

// isRefusal recognises the file with refusalText by its size: no bbolt file is that small.
func isRefusal(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.Mode().IsRegular() && info.Size() < 2*int64(len(refusalText))
}

// errForgotten is for a replica that has lost its votes and must not rejoin under its name.
var errForgotten = engine.BeyondRepair(errors.New("this replica cannot take part any more; replace it: diarchy group replace GROUP OLD NEW"))

func exists(path string) (bool, error) {
	_, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// storage holds the parameters for opening a log store.
type storage struct {
	kind     string
	fresh    bool // a new, empty log may be created
	stock    bool // raft-boltdb gets bbolt's default settings
	conf     *engine.Config
	fs       journal.FS
	log      *slog.Logger
	counters metrics.Collector
	onLost   func() // called for damage found while the log is in use; may be nil
	// fileBytes is the size of raft-wal's files and of the journal's first files; 0 for the default.
	fileBytes int
}

func (s *storage) open() (backend, error) {
	dir := s.conf.Dir
	switch s.kind {
	case storeMemory:
		return memoryBackend{raft.NewInmemStore()}, nil
	case storeJournal:
		if err := refuseOlderReleases(dir); err != nil {
			return nil, fmt.Errorf("write the notice for older releases: %w", err)
		}
		c := journalConfig(s.conf, filepath.Join(dir, journalDir), s.fs, s.log)
		c.SegmentFirst = cmp.Or(int64(s.fileBytes), c.SegmentFirst)
		l, err := openJournalLog(c, s.fresh, s.onLost)
		if err != nil {
			return nil, withRemedy(err)
		}
		return l, nil
	case storeBolt:
		return openSummed(dir, func() (backend, error) { return openBolt(filepath.Join(dir, boltFile), s.stock) })
	}
	return openSummed(dir, func() (backend, error) { return s.openWAL(filepath.Join(dir, walDir)) })
}

// withRemedy adds the next step to the error of a journal that cannot be repaired.
func withRemedy(err error) error {
	for _, gone := range []error{
		journal.ErrNotFormatted, journal.ErrFormatLost, journal.ErrFormatDamaged, journal.ErrBootDamaged, journal.ErrRecordDamaged, fs.ErrNotExist,
	} {
		if errors.Is(err, gone) {
			return fmt.Errorf("%w: %w", err, errForgotten)
		}
	}
	return err
}

// forgetCached drops files from the page cache, so that they are read from the disk. After a
// failed fsync the cache may hold data that never reached the disk.
func forgetCached(paths ...string) error {
	for _, path := range paths {
		f, err := journal.OS.OpenFile(path, os.O_RDWR)
		if errors.Is(err, fs.ErrNotExist) {
			continue // a new store
		}
		if err != nil {
			return fmt.Errorf("open log store: %w", err)
		}
		err = f.Sync()
		if size, sizeErr := f.Size(); sizeErr == nil {
			f.Uncache(0, size)
		}
		if err := errors.Join(err, f.Close()); err != nil {
			return fmt.Errorf("sync log store %s: %w", path, err)
		}
	}
	return nil
}

func openBolt(path string, stock bool) (backend, error) {
	if err := createBolt(path); err != nil {
		return nil, fmt.Errorf("create log store %s: %w", path, err)
	}
	if err := forgetCached(path); err != nil {
		return nil, err
	}
	if err := checkBolt(path); err != nil {
		return nil, err
	}
	options := *bbolt.DefaultOptions
	options.Timeout = time.Second
	if !stock { // the list of free pages is rebuilt at start instead of being written at each commit
		options.NoFreelistSync, options.FreelistType = true, bbolt.FreelistMapType
	}
	b, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &options})
	if err != nil {
		return nil, fmt.Errorf("open log store %s: %w", path, err)
	}
	return b, nil
}

// createBolt creates an empty bbolt file if there is none. The file gets its name when it is complete.
// Otherwise a power cut could leave a part of it, and every later start would call that damage.
func createBolt(path string) error {
	if found, err := exists(path); found || err != nil {
		return err
	}
	tmp := path + unfinished
	if err := os.RemoveAll(tmp); err != nil {
		return err
	}
	db, err := bbolt.Open(tmp, 0o600, nil) // syncs the file
	if err != nil {
		return err
	}
	if err := db.Close(); err != nil {
		return err
	}
	return os.Rename(tmp, path)
}

func (s *storage) openWAL(path string) (backend, error) {
	if err := durable.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("make log directory: %w", err)
	}
	meta := filepath.Join(path, metadb.FileName)
	segments, err := filepath.Glob(filepath.Join(path, "*.wal"))
	if err != nil {
		return nil, fmt.Errorf("look for log files: %w", err)
	}
	slices.Sort(segments) // by age: only the newest two can have unsynced data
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
	w, err := wal.Open(path, wal.WithMetaStore(db), wal.WithSegmentFiler(newWALFiles(path)), wal.WithSegmentSize(cmp.Or(s.fileBytes, wal.DefaultSegmentSize)),
		wal.WithLogger(hlog.New(s.log, "raft-wal", slog.LevelWarn)), wal.WithMetricsCollector(s.counters))
	if err != nil {
		_ = db.Close()
		return nil, fmt.Errorf("open log store %s: %w", path, err)
	}
	// raft-wal syncs the name of a new file at the first append, but not if another process created the file.
	if err := durable.SyncDir(path); err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return w, nil
}

type memoryBackend struct{ *raft.InmemStore }

func (memoryBackend) Close() error { return nil }

// usesWAL reports whether the log store is raft-wal.
func (e *replica) usesWAL() bool {
	b, summed := e.disk.(*summedLog)
	if !summed {
		return false
	}
	_, bolt := b.backend.(*raftboltdb.BoltStore)
	return !bolt
}

// logWrites returns how many bytes the log store has written, and how many fsyncs that took.
func (e *replica) logWrites() (bytes, syncs uint64, known bool) {
	appends := e.store.appends.Load()
	switch b := e.disk.(type) {
	case *journalLog:
		s := b.j.Stats()
		return s.Bytes, s.Syncs, true
	case *summedLog:
		if bolt, ok := b.backend.(*raftboltdb.BoltStore); ok {
			stats := bolt.Stats() // bbolt writes the changed pages, and at each commit its meta page
			return uint64(stats.TxStats.GetPageAlloc()) + appends*uint64(os.Getpagesize()), 2 * appends, true
		}
		const frame = 8 // raft-wal's header for an entry and for a commit
		c := e.wal.Summary().Counters
		return c["log_entry_bytes_written"] + frame*(c["log_entries_written"]+c["log_appends"]), appends, true
	}
	return 0, 0, false
}

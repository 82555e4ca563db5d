package raftengine

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/journallog"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/raftengine/internal/oldstore"
	"github.com/diarchy/diarchy/raftengine/internal/snapstore"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/sharedlog"
	"github.com/hashicorp/raft"
)

// backend is the store of raft's log.
type backend = logstore.Backend

type entryID = logstore.EntryID

// storePlaces has the name of each store's files in the replica's directory.
var storePlaces = map[string]string{storeJournal: journallog.Dir, storeWAL: oldstore.WALDir, storeBolt: oldstore.BoltFile}

// storeOf returns the kind of the replica's log store. An existing log keeps its kind. A new
// replica gets the configured kind, or the standard kind if none is configured. If the log of
// an existing replica is missing, storeOf returns an error: the replica has also forgotten
// its votes, so it must not start with an empty log.
func storeOf(configured, standard string, dir directory) (kind string, fresh bool, err error) {
	if configured == storeMemory {
		return storeMemory, true, nil
	}
	for _, k := range []string{storeJournal, storeWAL, storeBolt} {
		found, err := dir.has(storePlaces[k])
		if err != nil {
			return "", false, fmt.Errorf("look for a log: %w", err)
		}
		if k == storeBolt && hasRefusal(dir) {
			continue
		}
		if found && kind != "" {
			return "", false, fmt.Errorf("%s holds two logs, %s and %s: one belongs to another replica; move it back to that replica's directory", dir.path, storePlaces[kind], storePlaces[k])
		}
		if found {
			kind = k
		}
	}
	if kind != "" && configured != "" && configured != kind {
		return "", false, fmt.Errorf("option %s = %q, but this replica keeps its log in %q (%s): set it back", logStoreOption, configured, kind, dir.at(storePlaces[kind]))
	}
	// The log is created before the snapshot directory. So if only the snapshot directory
	// exists, the log was lost.
	began, err := dir.has(snapstore.Dir)
	if err != nil {
		return "", false, fmt.Errorf("look for snapshots: %w", err)
	}
	switch {
	case kind == "" && began:
		return "", false, fmt.Errorf("the log of this replica is missing from %s, and its votes with it: %w", dir.path, logstore.ErrForgotten)
	case kind == "" && configured == "":
		kind = standard
	case kind == "":
		kind = configured
	}
	return kind, !began, nil
}

// refusalBytesMax is more than the size of the notice in hasRefusal, and less than that of any bbolt file.
const refusalBytesMax = 256

// hasRefusal recognises a notice in old data. Releases up to 99d13bad wrote it beside a journal, under the name of
// raft-boltdb's file, so that 1c9bfe5 would not create an empty log there.
func hasRefusal(dir directory) bool {
	info, err := dir.fs.Lstat(dir.at(oldstore.BoltFile))
	return err == nil && info.Mode().IsRegular() && info.Size() < refusalBytesMax
}

// logSource holds the parameters for opening a log store.
type logSource struct {
	kind     string
	fresh    bool // a new, empty log may be created
	stock    bool // raft-boltdb gets bbolt's default settings
	conf     *engine.Config
	dir      directory
	log      *slog.Logger
	counters oldstore.Collector
	onLost   func() // called for damage found while the log is in use; may be nil
	// fileBytes is the size of raft-wal's files and of the journal's first files; 0 for the default.
	fileBytes int
}

func (s *logSource) open() (backend, error) {
	switch s.kind {
	case storeMemory:
		return memoryBackend{raft.NewInmemStore()}, nil
	case storeJournal:
		c := s.journalConfig()
		c.SegmentFirst = cmp.Or(int64(s.fileBytes), c.SegmentFirst)
		l, err := journallog.Open(c, s.fresh, s.onLost)
		if err != nil {
			return nil, withRemedy(err)
		}
		return l, nil
	case storeBolt:
		return oldstore.OpenBolt(s.dir.path, s.stock)
	}
	return oldstore.OpenWAL(s.dir.path, oldstore.WALConfig{FileBytes: s.fileBytes, Log: s.log, Counters: s.counters})
}

func (s *logSource) journalConfig() journal.Config {
	c := journallog.Config(s.conf, s.dir.at(journallog.Dir), s.dir.fs, s.log)
	if s.conf.DiskFaults != nil {
		c.FS = journal.WithFaults(c.FS, s.conf.DiskFaults)
	}
	return c
}

func applyBacklog(fsys storage.Files, dir string, b *sharedlog.Backlog) error {
	return journal.ApplyBacklog(fsys, filepath.Join(dir, journallog.Dir), b)
}

// withRemedy adds the next step to the error of a journal that cannot be repaired.
func withRemedy(err error) error {
	for _, gone := range []error{
		journal.ErrNotFormatted, journal.ErrFormatLost, journal.ErrFormatDamaged, journal.ErrBootDamaged, journal.ErrRecordDamaged, fs.ErrNotExist,
	} {
		if errors.Is(err, gone) {
			return fmt.Errorf("%w: %w", err, logstore.ErrForgotten)
		}
	}
	return err
}

type memoryBackend struct{ *raft.InmemStore }

func (memoryBackend) Close() error { return nil }

// usesWAL reports whether the log store is raft-wal.
func (e *replica) usesWAL() bool {
	b, summed := e.disk.(*oldstore.Log)
	if !summed {
		return false
	}
	_, bolt := b.BoltBytes()
	return !bolt
}

// logWrites returns how many bytes the log store has written, and how many fsyncs that took.
func (e *replica) logWrites() (bytes, syncs uint64, known bool) {
	appends := e.store.appends.Load()
	switch b := e.disk.(type) {
	case *journallog.Log:
		s := b.Stats()
		return s.Bytes, s.Syncs, true
	case *oldstore.Log:
		if changed, bolt := b.BoltBytes(); bolt { // bbolt writes the changed pages, and at each commit its meta page
			return changed + appends*uint64(os.Getpagesize()), 2 * appends, true
		}
		const frame = 8 // raft-wal's header for an entry and for a commit
		c := e.wal.Values()
		return c["log_entry_bytes_written"] + frame*(c["log_entries_written"]+c["log_appends"]), appends, true
	}
	return 0, 0, false
}

// filesOf returns the engine.FileChecker of a store that has been opened.
func (s *logSource) filesOf(b backend) engine.FileChecker {
	switch s.kind {
	case storeJournal:
		return b.(*journallog.Log)
	case storeWAL:
		return votesFile{s.dir, filepath.Join(oldstore.WALDir, oldstore.WALMetaFile)}
	case storeBolt:
		return votesFile{s.dir, oldstore.BoltFile}
	}
	return votesFile{}
}

// votesFile is the file in which an older store keeps its votes; zero for a store in memory. These stores do not show
// their open files, so only this one's existence is checked.
type votesFile struct {
	dir  directory
	name string
}

// CheckFiles implements engine.FileChecker.
func (f votesFile) CheckFiles() error {
	if f.name == "" {
		return nil
	}
	if _, err := f.dir.fs.Stat(f.dir.at(f.name)); storage.IsMissing(err) {
		return storage.Gone(f.dir.at(f.name))
	}
	return nil
}

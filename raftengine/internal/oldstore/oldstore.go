// Package oldstore opens hashicorp's log stores, raft-wal and raft-boltdb, and makes them notice damage.
// It cannot repair an entry in place: package journallog can.
//
// Read summedlog.go first: the checksums and the note of the log's end. boltcheck.go and walstore.go
// each mend a fault of one store.
package oldstore

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/storage"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/hashicorp/raft-wal/metrics"
	"go.etcd.io/bbolt"
)

// The names of the stores' files in the replica's directory.
const (
	WALDir   = "wal"
	BoltFile = "raft.db"
)

// unfinished ends the name of a file that is not complete yet.
const unfinished = ".tmp"

// OpenBolt opens or creates a log on raft-boltdb in a replica's directory. With "defaults", bbolt keeps
// its default settings, which are slower.
func OpenBolt(dir string, defaults bool) (*Log, error) {
	return openSummed(dir, func() (logstore.Backend, error) { return openBolt(filepath.Join(dir, BoltFile), defaults) })
}

// WALConfig has the settings of raft-wal.
type WALConfig struct {
	FileBytes int // the size of its files; 0 for the default
	Log       *slog.Logger
	Counters  metrics.Collector
}

// OpenWAL opens or creates a log on raft-wal in a replica's directory.
func OpenWAL(dir string, c WALConfig) (*Log, error) {
	return openSummed(dir, func() (logstore.Backend, error) { return openWAL(filepath.Join(dir, WALDir), c) })
}

// BoltBytes returns the size of the pages that bbolt has changed so far. It returns false if the log
// is on raft-wal.
func (l *Log) BoltBytes() (bytes uint64, isBolt bool) {
	bolt, ok := l.Backend.(*raftboltdb.BoltStore)
	if !ok {
		return 0, false
	}
	stats := bolt.Stats()
	return uint64(stats.TxStats.GetPageAlloc()), true
}

// forgetCached drops files from the page cache, so that they are read from the disk. After a
// failed fsync the cache may hold data that never reached the disk.
func forgetCached(paths ...string) error {
	for _, path := range paths {
		f, err := storage.OS.OpenFile(path, os.O_RDWR)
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

func openBolt(path string, defaults bool) (logstore.Backend, error) {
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
	if !defaults { // the list of free pages is rebuilt at start instead of being written at each commit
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
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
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

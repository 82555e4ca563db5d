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

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/storage"
)

// The names of the stores' files in the replica's directory.
const (
	WALDir   = "wal"
	BoltFile = "raft.db"
	// WALMetaFile is in WALDir, and has raft-wal's votes.
	WALMetaFile = "wal-meta.db"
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
	Counters  Collector
}

// A Collector gets the metrics of raft-wal. It is that module's interface, which a program need not link.
type Collector interface {
	IncrementCounter(name string, delta uint64)
	SetGauge(name string, value uint64)
}

// Counters is a Collector that can be read, beside its use.
type Counters interface {
	Collector
	Values() map[string]uint64
}

// OpenWAL opens or creates a log on raft-wal in a replica's directory.
func OpenWAL(dir string, c WALConfig) (*Log, error) {
	return openSummed(dir, func() (logstore.Backend, error) { return openWAL(filepath.Join(dir, WALDir), c) })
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

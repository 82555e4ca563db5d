//go:build !diarchy_nooldstores

package oldstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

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

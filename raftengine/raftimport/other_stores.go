package raftimport

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// A server can have a raft.db although its log is elsewhere: as its stable store, or from before a migration. An import of
// that file would lack the writes since the last snapshot.

// ErrOtherLogStore means that a server's log seems not to be in its raft-boltdb file.
var ErrOtherLogStore = errors.New("the log may be in another store")

// checkNoWAL looks for raft-wal in a directory and its direct subdirectories.
func checkNoWAL(dir string) error {
	entries, _ := os.ReadDir(dir) // the files that the import needs report their own errors
	candidates := []string{dir}
	for _, e := range entries {
		candidates = append(candidates, filepath.Join(dir, e.Name()))
	}
	for _, path := range candidates {
		if _, err := os.Stat(filepath.Join(path, "wal-meta.db")); err == nil {
			return fmt.Errorf("%w: %s has the files of raft-wal; open the store that the server has used last, and pass it as Server.Log",
				ErrOtherLogStore, path)
		}
	}
	return nil
}

// checkLogsInUse finds any other store, wherever it is. raft keeps trailing entries when it takes a snapshot, so a log that
// ends before its snapshot is normal only on a follower that has just received one.
func checkLogsInUse(servers []*server) error {
	if slices.ContainsFunc(servers, func(s *server) bool { return s.bolt == nil || s.logEnd >= s.snapshot.Index }) {
		return nil
	}
	return fmt.Errorf("%w: every server's log ends before its snapshot; pass the stores that they have used as Server.Log, "+
		"or set AcceptLoss to import only the snapshot", ErrOtherLogStore)
}

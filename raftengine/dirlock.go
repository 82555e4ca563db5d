package raftengine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/files/filelock"
)

// dirLock prevents two replicas from using one directory. The lock file contains the node and
// the process that hold the lock.
type dirLock struct{ f *filelock.Lock }

const lockFile = "LOCK"

func lockDir(dir string, self engine.NodeID) (*dirLock, error) {
	f, err := filelock.Take(filepath.Join(dir, lockFile), fmt.Sprintf("node %s (process %d)", self, os.Getpid()))
	var held *filelock.HeldError
	switch {
	case errors.As(err, &held):
		return nil, fmt.Errorf("the replica's directory %s is in use by %s: one process at a time", dir, held.Holder)
	case err != nil:
		return nil, fmt.Errorf("lock the replica's directory: %w", err)
	}
	return &dirLock{f}, nil
}

// unlock does nothing on a nil lock.
func (l *dirLock) unlock() {
	if l != nil {
		_ = l.f.Close() // releases the lock
	}
}

package raftengine

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage"
)

// directory is the replica's directory, with the file system that it is on.
type directory struct {
	fs   storage.FS
	path string
}

func directoryOf(c *engine.Config) (d directory) {
	d.fs, d.path = c.Storage()
	return d
}

// at returns the path of a file in the directory.
func (d directory) at(name string) string { return filepath.Join(d.path, name) }

func (d directory) has(name string) (bool, error) {
	_, err := d.fs.Lstat(d.at(name))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

const lockFile = "LOCK"

// lock prevents two replicas from using one directory. The lock file contains the node and
// the process that hold the lock.
func (d directory) lock(self engine.NodeID) (io.Closer, error) {
	held, err := d.fs.Lock(d.at(lockFile), fmt.Sprintf("node %s (process %d)", self, os.Getpid()))
	var locked *storage.LockedError
	switch {
	case errors.As(err, &locked):
		return nil, fmt.Errorf("the replica's directory %s is in use by %s: one process at a time", d.path, locked.Holder)
	case err != nil:
		return nil, fmt.Errorf("lock the replica's directory: %w", err)
	}
	return held, nil
}

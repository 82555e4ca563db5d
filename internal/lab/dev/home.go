package dev

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/diarchy/diarchy/internal/base/files/filelock"
	"github.com/diarchy/diarchy/internal/base/files/glob"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
)

// homePattern is the name pattern of temporary directories.
const homePattern = "diarchy-dev-"

// Home is the directory of one run of 'diarchy dev' or 'diarchy agent --dev'. It is locked
// during the run.
type Home struct {
	Dir string
	// Kept is true if the user has chosen the directory. Then it is not removed.
	Kept bool
	lock *filelock.Lock
}

// OpenHome locks the directory dir for a run. If dir is "", it creates a temporary directory.
func OpenHome(dir string) (*Home, error) {
	h := &Home{Dir: dir, Kept: dir != ""}
	var err error
	if h.Kept {
		h.Dir, err = filepath.Abs(dir)
		if err == nil {
			err = os.MkdirAll(h.Dir, 0o700)
		}
	} else {
		h.Dir, err = shorttemp.Mkdir(homePattern)
	}
	if err != nil {
		return nil, fmt.Errorf("create the directory of this run: %w", err)
	}
	h.lock, err = lockFile(filepath.Join(h.Dir, "lock"))
	if held := new(filelock.HeldError); errors.As(err, &held) {
		return nil, fmt.Errorf("%s is in use by another run: stop that run, or choose another directory", h.Dir)
	}
	if err != nil {
		return nil, fmt.Errorf("lock the directory of this run: %w", err)
	}
	return h, nil
}

// Close unlocks the directory and, unless it is kept, removes it.
func (h *Home) Close() error {
	err := h.lock.Close() // first, because Windows does not remove open files
	if h.Kept {
		return err
	}
	return errors.Join(err, os.RemoveAll(h.Dir))
}

// Leftovers returns the temporary directories of earlier runs that were killed.
func Leftovers() []string { return leftovers(shorttemp.Parents(homePattern)...) }

func leftovers(parents ...string) []string {
	var found, out []string
	for _, parent := range parents {
		found = append(found, glob.In(parent, homePattern+"*")...)
	}
	slices.Sort(found)
	found = slices.Compact(found) // TMPDIR may be /dev/shm
	for _, dir := range found {
		path := filepath.Join(dir, "lock")
		if _, err := os.Stat(path); err != nil {
			continue
		}
		if f, err := lockFile(path); err == nil {
			out = append(out, dir)
			_ = f.Close()
		}
	}
	return out
}

// lockFile takes a lock that is released when this process exits.
func lockFile(path string) (*filelock.Lock, error) {
	return filelock.Take(path, fmt.Sprintf("process %d", os.Getpid()))
}

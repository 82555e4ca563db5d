package replica

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/storage"
)

// Each machine keeps its own data in a directory inside the replica's directory. There are two
// forms of names, each with a random end:
//
//	machine-P-…   a machine of the group; its version has been active since position P
//	trial-…       a machine that is only tried out, or the files that are passing to another version
//
// When a machine is replaced, its directory is abandoned: no other machine gets it, and it is
// removed once the machine is closed, however long that takes. So two machines never share a
// directory, even while both run (upgrade.go), unless one passes it to the other (takeover.go). No state is lost with a directory: all its data
// can be restored from snapshot and log.
const (
	machineDirPrefix = "machine-"
	trialDirPrefix   = "trial-"
)

// dirStore manages the machines' directories.
type dirStore struct {
	home      home
	mu        sync.Mutex
	abandoned map[string]bool // to be removed once their machines are closed
}

// create makes a directory whose name begins with prefix.
func (h *dirStore) create(prefix string) (string, error) {
	dir, err := storage.MkdirTemp(h.home.fs, h.home.dir, prefix)
	if err == nil {
		err = h.home.fs.SyncDir(h.home.dir)
	}
	if err != nil {
		return "", fmt.Errorf("make the machine's directory: %w", err)
	}
	return dir, nil
}

// give adds a machine's directory to the context of its Open.
func (h *dirStore) give(ctx context.Context, dir string) context.Context {
	return fsm.WithDir(ctx, h.home.outside(dir))
}

// A simulatedMachine keeps its files on the replica's own file system, so that a simulated power cut reaches them.
type simulatedMachine interface {
	UseDir(fs storage.FS, dir string)
}

// reaches reports whether a machine can use the replica's directories.
func (h *dirStore) reaches(m fsm.Machine) bool {
	_, isSimulated := m.(simulatedMachine)
	return isSimulated || h.home.fs == storage.OS
}

// open opens a machine in a directory.
func (h *dirStore) open(ctx context.Context, m fsm.Machine, dir string) (fsm.Opened, error) {
	if s, ok := m.(simulatedMachine); ok {
		s.UseDir(h.home.fs, dir)
	}
	return m.Open(h.give(ctx, dir))
}

// pass gives a directory to another version, and returns its new name. While "commit" changes its files, it has
// a name that no machine is opened with. After an error it has its old name and content, or is gone.
func (h *dirStore) pass(dir string, to statefile.ActiveMachine, commit func() error) (string, error) {
	end := strconv.FormatUint(rand.Uint64(), 10)
	nobodys, heirs := h.home.path(trialDirPrefix+end), h.home.path(dirPrefixOf(to)+end)
	if err := h.home.fs.Rename(dir, nobodys); err != nil {
		return "", err
	}
	if err := h.home.fs.SyncDir(h.home.dir); err != nil {
		return "", errors.Join(err, h.home.fs.Rename(nobodys, dir))
	}
	err := commit()
	if err == nil {
		err = h.home.fs.Rename(nobodys, heirs)
	}
	if err != nil {
		return "", errors.Join(err, h.home.fs.RemoveAll(nobodys))
	}
	_ = h.home.fs.SyncDir(h.home.dir) // without it, a power cut costs a restore of the snapshot
	return heirs, nil
}

func dirPrefixOf(runs statefile.ActiveMachine) string {
	return fmt.Sprintf("%s%d-", machineDirPrefix, runs.Since)
}

// find returns the active machine's directory, and creates it if it does not exist yet. It
// removes the directories of former machines.
func (h *dirStore) find(runs statefile.ActiveMachine) (string, error) {
	all, err := listMachineDirs(h.home, machineDirPrefix)
	if err != nil {
		return "", err
	}
	found := ""
	for _, dir := range all {
		switch {
		case h.isAbandoned(dir):
		case found == "" && strings.HasPrefix(filepath.Base(dir), dirPrefixOf(runs)):
			found = dir
		default:
			if err := h.home.fs.RemoveAll(dir); err != nil {
				return "", fmt.Errorf("remove a former machine's data: %w", err)
			}
		}
	}
	if found != "" {
		return found, nil
	}
	return h.create(dirPrefixOf(runs))
}

func (h *dirStore) isAbandoned(dir string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.abandoned[dir]
}

// abandon declares that no machine will be opened in a directory again. The caller must
// call the returned function when the machine is closed.
func (h *dirStore) abandon(dir string) (remove func()) {
	if dir == "" { // it could not be created
		return func() {}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.abandoned == nil {
		h.abandoned = map[string]bool{}
	}
	h.abandoned[dir] = true
	return func() {
		if h.home.fs.RemoveAll(dir) != nil {
			return // the next start removes the directory
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.abandoned, dir)
	}
}

// listMachineDirs returns the machines' directories whose names begin with prefix.
func listMachineDirs(h home, prefix string) (dirs []string, err error) {
	all, err := h.fs.List(h.dir)
	if err != nil {
		return nil, fmt.Errorf("look for machines' data: %w", err)
	}
	for _, d := range all {
		if d.IsDir() && strings.HasPrefix(d.Name(), prefix) {
			dirs = append(dirs, h.path(d.Name()))
		}
	}
	return dirs, nil
}

// removeMachineDirs removes the machines' directories whose names begin with prefix.
func removeMachineDirs(h home, prefix string) error {
	dirs, err := listMachineDirs(h, prefix)
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		if err := h.fs.RemoveAll(dir); err != nil {
			return fmt.Errorf("remove a machine's data: %w", err)
		}
	}
	return nil
}

// RemoveMachineData removes the machines' own data from a replica's directory. The
// machines restore the data from snapshot and log.
//
// Deprecated: a recovery keeps this data, and uses IsMachineData to leave it out of the new replica.
func RemoveMachineData(replica string) error {
	return removeMachineDirs(home{storage.OS, replica}, machineDirPrefix)
}

// IsMachineData reports whether a name in a replica's directory is that of a machine's own data.
func IsMachineData(name string) bool {
	return strings.HasPrefix(name, machineDirPrefix) || strings.HasPrefix(name, trialDirPrefix) || strings.HasPrefix(name, replacedDirPrefix)
}

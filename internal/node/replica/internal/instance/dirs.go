package instance

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
	"github.com/diarchy/diarchy/storage"
)

// Each machine keeps its own data in a directory inside the replica's directory. There are two
// forms of names, each with a random end:
//
//	machine-P-…   a machine of the group; its version has been active since position P
//	trial-…       a machine that is only tried out, or files that are passing to another version or being deleted
//
// When a machine is replaced, its directory is abandoned: no other machine gets it, and it is
// removed once the machine is closed, however long that takes. So two machines never share a
// directory, even while both run, unless one passes it to the other. No state is lost with a directory: all its data
// can be restored from snapshot and log.
const (
	MachinePrefix = "machine-"
	TrialPrefix   = "trial-"
)

// Dirs manages the machines' directories. It is safe for concurrent use.
type Dirs struct {
	fs   storage.FS
	home string

	mu     sync.Mutex
	hidden map[string]bool // from Find: those of instances, and those that are abandoned
}

// NewDirs returns the directories within that of a replica.
func NewDirs(fs storage.FS, home string) *Dirs {
	return &Dirs{fs: fs, home: home, hidden: map[string]bool{}}
}

func (d *Dirs) path(name string) string { return filepath.Join(d.home, name) }

func randomEnd() string { return strconv.FormatUint(rand.Uint64(), 10) }

// create makes a hidden directory whose name begins with prefix.
func (d *Dirs) create(prefix string) (string, error) {
	dir := d.path(prefix + randomEnd())
	d.hide(dir) // first, because Find may be running
	err := d.fs.Mkdir(dir, 0o700)
	if err != nil {
		d.unhide(dir)
	} else if err = d.fs.SyncDir(d.home); err != nil {
		d.remove(dir)
	}
	if err != nil {
		return "", fmt.Errorf("make the machine's directory: %w", err)
	}
	return dir, nil
}

// A simulatedMachine keeps its files on the replica's own file system, so that a simulated power cut reaches them.
type simulatedMachine interface {
	UseDir(fs storage.FS, dir string)
}

// reaches reports whether a machine can use the replica's directories.
func (d *Dirs) reaches(m fsm.Machine) bool {
	_, isSimulated := m.(simulatedMachine)
	return isSimulated || d.fs == storage.OS
}

// Open opens a machine in a directory.
func (d *Dirs) Open(ctx context.Context, m fsm.Machine, dir string) (fsm.Opened, error) {
	if s, ok := m.(simulatedMachine); ok {
		s.UseDir(d.fs, dir)
	}
	return m.Open(fsm.WithDir(ctx, d.osPath(dir)))
}

// osPath returns "" unless the directory is on the real file system, which alone a machine can reach.
func (d *Dirs) osPath(dir string) string {
	if d.fs != storage.OS {
		return ""
	}
	return dir
}

// Pass gives a directory to another version, and returns its new name. While "commit" changes its files, it has
// a name that no machine is opened with. After an error it has its old name and content, or is gone.
func (d *Dirs) Pass(dir string, to statefile.ActiveMachine, commit func() error) (string, error) {
	nobodys, err := d.retire(dir)
	if err != nil {
		return "", err
	}
	heirs := d.path(PrefixOf(to) + strings.TrimPrefix(filepath.Base(nobodys), TrialPrefix))
	err = commit()
	if err == nil {
		err = d.fs.Rename(nobodys, heirs)
	}
	if err != nil {
		return "", errors.Join(err, d.fs.RemoveAll(nobodys))
	}
	_ = d.fs.SyncDir(d.home) // without it, a power cut costs a restore of the snapshot
	return heirs, nil
}

// retire durably gives a directory a name that no machine is opened with, and that the next start removes. After an
// error it is whole, under either name.
func (d *Dirs) retire(dir string) (string, error) {
	nobodys := d.path(TrialPrefix + randomEnd())
	if err := d.fs.Rename(dir, nobodys); err != nil {
		return "", err
	}
	if err := d.fs.SyncDir(d.home); err != nil {
		return "", errors.Join(err, d.fs.Rename(nobodys, dir))
	}
	return nobodys, nil
}

// Discard deletes the directory of a closed machine. Whenever it fails or the power is cut, the next machine finds all of
// its files or none. A database without its write-ahead log would open, and be corrupt.
func (d *Dirs) Discard(dir string) error {
	nobodys, err := d.retire(dir)
	if err == nil {
		err = d.fs.RemoveAll(nobodys)
	}
	if err != nil {
		return fmt.Errorf("delete the machine's files: %w", err)
	}
	return nil
}

// erase is Discard for files that must not stay. If the disk refuses the new name, as a full one may, they are deleted under the old one.
func (d *Dirs) erase(dir string) error {
	if strings.HasPrefix(filepath.Base(dir), MachinePrefix) {
		if nobodys, err := d.retire(dir); err == nil {
			dir = nobodys
		}
	}
	return d.fs.RemoveAll(dir)
}

// PrefixOf returns how the name of an active machine's directory begins.
func PrefixOf(runs statefile.ActiveMachine) string {
	return fmt.Sprintf("%s%d-", MachinePrefix, runs.Since)
}

// Find returns the active machine's directory, and creates it if it does not exist yet. It
// removes the directories of former machines.
func (d *Dirs) Find(runs statefile.ActiveMachine) (string, error) {
	all, err := d.List(MachinePrefix)
	if err != nil {
		return "", err
	}
	found := ""
	for _, dir := range all {
		switch {
		case d.isHidden(dir):
		case found == "" && strings.HasPrefix(filepath.Base(dir), PrefixOf(runs)):
			found = dir
		default:
			if err := d.erase(dir); err != nil {
				return "", fmt.Errorf("remove a former machine's data: %w", err)
			}
		}
	}
	if found != "" {
		return found, nil
	}
	dir, err := d.create(PrefixOf(runs))
	d.unhide(dir)
	return dir, err
}

func (d *Dirs) isHidden(dir string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.hidden[dir]
}

func (d *Dirs) hide(dir string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.hidden[dir] = true
}

func (d *Dirs) unhide(dir string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.hidden, dir)
}

// remove removes a hidden directory. What it cannot remove stays hidden, and the next start removes it.
func (d *Dirs) remove(dir string) {
	if d.erase(dir) == nil {
		d.unhide(dir)
	}
}

// Abandon declares that no machine will be opened in a directory again. The caller must
// call the returned function when the machine is closed.
func (d *Dirs) Abandon(dir string) (remove func()) {
	if dir == "" { // it could not be created
		return func() {}
	}
	d.hide(dir)
	return func() { d.remove(dir) }
}

// List returns the machines' directories whose names begin with prefix.
func (d *Dirs) List(prefix string) (dirs []string, err error) {
	all, err := d.fs.List(d.home)
	if err != nil {
		return nil, fmt.Errorf("look for machines' data: %w", err)
	}
	for _, e := range all {
		if e.IsDir() && strings.HasPrefix(e.Name(), prefix) {
			dirs = append(dirs, d.path(e.Name()))
		}
	}
	return dirs, nil
}

// RemoveAll removes the machines' directories whose names begin with prefix.
func (d *Dirs) RemoveAll(prefix string) error {
	dirs, err := d.List(prefix)
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		if err := d.erase(dir); err != nil {
			return fmt.Errorf("remove a machine's data: %w", err)
		}
	}
	return nil
}

// DatabaseBytes returns the size of the active machine's SQLite file without its WAL, or 0 if that cannot be found out.
func (d *Dirs) DatabaseBytes() int64 { return d.largest(".db") }

// WALBytes is DatabaseBytes for the WAL.
func (d *Dirs) WALBytes() int64 { return d.largest(".db-wal") }

func (d *Dirs) largest(extension string) (largest int64) {
	dirs, _ := d.List(MachinePrefix)
	for _, dir := range slices.DeleteFunc(dirs, d.isHidden) {
		files, _ := d.fs.List(dir)
		for _, f := range files {
			if info, err := f.Info(); err == nil && filepath.Ext(f.Name()) == extension {
				largest = max(largest, info.Size())
			}
		}
	}
	return largest
}

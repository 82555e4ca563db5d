package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/storage/sharedlog"
)

// The package doc has the layout.
const (
	dirFormat        = 1
	nodeFile         = "node.json"
	lineageFile      = "lineage.json"
	catalogueFile    = "catalogue.json"
	groupsDir        = "groups"
	groupFile        = "group.json"
	trialsDir        = "trials"
	replicaDir       = "replica"
	lockFile         = "lock"
	probeFile        = "probe"
	contradictedFile = "contradicted.json"
)

// Dir is a data directory. Its methods may run concurrently for different files.
type Dir struct {
	// Volatile: the node was given no directory, and this one is in memory. Its replicas get none,
	// because an engine or a machine may open a directory with package os. It never changes.
	Volatile bool
	Presence Presence

	fs   storage.FS
	path string
	log  *slog.Logger
	held io.Closer // the lock; nil while this process does not have it

	sharedLog *sharedlog.Log // nil unless a node runs in this process
}

// At returns a data directory on a file system, nil for the real one.
func At(fsys storage.FS, path string, log *slog.Logger) *Dir {
	return &Dir{fs: cmp.Or(fsys, storage.OS), path: path, log: cmp.Or(log, slog.New(slog.DiscardHandler))}
}

// InMemory returns the directory for a node that was given none.
func InMemory(log *slog.Logger) *Dir {
	return &Dir{Volatile: true, fs: memfs.New(), path: "memory", log: log}
}

func (d *Dir) join(names ...string) string { return filepath.Join(d.path, filepath.Join(names...)) }

// Programs returns the store of deployed programs. The arguments are those of programs.NewStore.
func (d *Dir) Programs(signers func() (programs.Signers, error), disk func() service.Room) *programs.Store {
	return programs.NewStore(d.fs, d.join("programs"), signers, disk)
}

// WithTrialDir lends an empty directory to a machine that belongs to no replica. It is "" if other processes cannot
// reach the files. The next Lock removes what a crash has left.
func (d *Dir) WithTrialDir(use func(dir string) error) error {
	if d.fs != storage.OS {
		return use("")
	}
	if err := d.mkdirTraversable(d.join(trialsDir)); err != nil {
		return err
	}
	dir, err := storage.MkdirTemp(d.fs, d.join(trialsDir), "trial-")
	if err != nil {
		return err
	}
	if err = d.mkdirTraversable(dir); err == nil { // the machine's own directory may be inside it
		err = use(dir)
	}
	return errors.Join(err, d.fs.RemoveAll(dir))
}

// GroupPath is the directory that has everything of a group's replica.
func (d *Dir) GroupPath(id engine.UUID) string { return d.join(groupsDir, id.String()) }

func (d *Dir) replicaPath(id engine.UUID) string { return filepath.Join(d.GroupPath(id), replicaDir) }

func (d *Dir) groupFilePath(id engine.UUID) string {
	return filepath.Join(d.GroupPath(id), groupFile)
}

// Lock creates the directory if needed and locks it.
func (d *Dir) Lock() error {
	if err := storage.MkdirAll(d.fs, d.path, 0o700); err != nil {
		return fmt.Errorf("make the data directory: %w", err)
	}
	if err := d.checkMode(); err != nil {
		return err
	}
	if d.exists(d.join("raft.db")) && !d.exists(d.join(nodeFile)) {
		return engine.ErrConflict.Because("data directory %s has the raft.db of a program on hashicorp/raft, which a node does not read: "+
			"use an empty directory, and import the data as in docs/developing/from-hashicorp-raft.md", d.path)
	}
	held, err := d.fs.Lock(d.join(lockFile), strconv.Itoa(os.Getpid()))
	var locked *storage.LockedError
	switch {
	case errors.As(err, &locked):
		return engine.ErrConflict.Because("data directory %s is in use by process %s: stop that one first, or give this node a directory of its own", d.path, locked.Holder)
	case err != nil:
		return fmt.Errorf("lock the data directory %s: %w", d.path, err)
	}
	d.held = held
	d.Presence.watch(d)
	if d.exists(d.join(trialsDir)) {
		_ = d.fs.RemoveAll(d.join(trialsDir)) // or else the next start does
	}
	return nil
}

// Unlock does nothing if this process does not have the lock.
func (d *Dir) Unlock() {
	if d.held != nil {
		_ = d.held.Close() // closing gives the lock back
		d.held = nil
	}
}

func (d *Dir) checkMode() error {
	info, err := d.fs.Stat(d.path)
	switch {
	case err != nil:
		return fmt.Errorf("look at the data directory: %w", err)
	case !info.IsDir():
		return fmt.Errorf("data directory %s is not a directory", d.path)
	case info.Mode().Perm()&0o002 != 0 && runtime.GOOS != "windows": // on Windows, the mode says nothing about other users
		return fmt.Errorf("data directory %s may be written by everyone (mode %04o): 'chmod 700 %s'", d.path, info.Mode().Perm(), d.path)
	}
	return nil
}

// checkWritable returns an error if this process could not create the directory, or write to it.
func (d *Dir) checkWritable() error {
	above := d.path // the directory, or else its nearest parent that exists
	for !d.exists(above) && filepath.Dir(above) != above {
		above = filepath.Dir(above)
	}
	verb := "make"
	if above == d.path {
		if err := d.checkMode(); err != nil {
			return err
		}
		verb = "write to"
	}
	probe, err := storage.MkdirTemp(d.fs, above, ".diarchy-check-")
	if err == nil {
		err = d.fs.Remove(probe)
	}
	if above == d.path && storage.IsFull(err) {
		return nil // a node serves reads from a full disk, and must restart to take a setting that frees space
	}
	var pe *fs.PathError
	if errors.As(err, &pe) {
		return fmt.Errorf("%s the data directory: %s: %w", verb, above, pe.Err)
	}
	return nil
}

// mkdirTraversable creates a directory that other users may pass through but not list,
// whatever the umask. Plugin processes, which may run as other users, reach their data through
// this directory.
func (d *Dir) mkdirTraversable(dir string) error {
	if err := d.Presence.Check(); err != nil {
		return err
	}
	if err := storage.MkdirAll(d.fs, dir, 0o711); err != nil {
		return err
	}
	return d.fs.Chmod(dir, 0o711)
}

// renameDurably renames within one directory.
func (d *Dir) renameDurably(from, to string) error {
	if err := d.fs.Rename(from, to); err != nil {
		return err
	}
	return d.fs.SyncDir(filepath.Dir(to))
}

// unusedName returns path, with a number at its end if it exists.
func (d *Dir) unusedName(path string) string {
	name := path
	for i := 2; d.exists(name); i++ {
		name = fmt.Sprintf("%s.%d", path, i)
	}
	return name
}

func (d *Dir) exists(path string) bool {
	_, err := d.fs.Lstat(path)
	return err == nil
}

// isEmpty reports whether a directory is empty or does not exist.
func (d *Dir) isEmpty(dir string) bool {
	entries, err := d.fs.List(dir)
	return errors.Is(err, fs.ErrNotExist) || err == nil && len(entries) == 0
}

// groupDirNames returns the sorted names in the directory of the groups. Whoever reads the groups'
// records reports if that directory cannot be read.
func (d *Dir) groupDirNames() (names []string) {
	entries, _ := d.fs.List(d.join(groupsDir))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// groupsWithSuffix returns the groups that have a directory with this suffix.
func (d *Dir) groupsWithSuffix(suffix string) (ids []engine.UUID) {
	for _, name := range d.groupDirNames() {
		name, has := strings.CutSuffix(name, suffix)
		if id, err := engine.ParseUUID(name); has && err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

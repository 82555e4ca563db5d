package framework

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
	"slices"
	"strconv"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

// The layout of a data directory:
//
//	lock                    held while a process uses the directory; has its pid
//	probe                   written every few seconds, to time the disk
//	node.json               nodeRecord
//	catalogue.json          the newest catalogue seen: the node finds its groups and
//	                        peers in it while the system group is down
//	groups/UUID/group.json  groupRecord
//	groups/UUID/replica/    GroupConfig.Dir of the replica
//	groups/UUID/contradicted.json
//	                        only if the replica must stay closed: see node_contradicted.go
//	groups/UUID.deleted     a moved replica while it is being deleted: see node_leftovers.go
//	groups/UUID.recovering, groups/UUID.before-recovery-TIME
//	                        a recovery's copy of a replica, and the original: see recover_dir.go
//
// Each file is replaced atomically: written under another name, synced, renamed, and the
// directory synced. node.json and group.json are indispensable, so each has a copy beside
// it that is used when the file is damaged (node_records.go).
const (
	dirFormat     = 1
	nodeFile      = "node.json"
	catalogueFile = "catalogue.json"
	groupsDir     = "groups"
	groupFile     = "group.json"
	replicaDir    = "replica"
	lockFile      = "lock"
	probeFile     = "probe"
)

// dataDir is the part of a node that knows the paths and files of its data directory. No other
// part uses the file system. Its methods are in this file, and in node_records.go,
// node_contradicted.go, node_disk.go, node_diskwatch.go, node_room.go, node_leftovers.go and recover_dir.go.
// They may run concurrently for different files.
type dataDir struct {
	fs   storage.FS
	path string
	// volatile: the node was given no directory, and this one is in memory. Its replicas get none,
	// because an engine or a machine may open a directory with package os.
	volatile bool
	log      *slog.Logger
	held     io.Closer // the lock; nil while this process does not have it
}

// dataDirAt returns a data directory on a file system, nil for the real one.
func dataDirAt(fsys storage.FS, path string, log *slog.Logger) *dataDir {
	return &dataDir{fs: cmp.Or(fsys, storage.OS), path: path, log: cmp.Or(log, slog.New(slog.DiscardHandler))}
}

// dataDirOf returns the data directory of a node.
func dataDirOf(c *NodeConfig, log *slog.Logger) *dataDir {
	if c.DataDir == "" {
		return &dataDir{fs: memfs.New(), path: "memory", volatile: true, log: log}
	}
	return dataDirAt(c.FS, c.DataDir, log)
}

func (d *dataDir) join(names ...string) string { return filepath.Join(d.path, filepath.Join(names...)) }

func (d *dataDir) groupPath(id engine.UUID) string { return d.join(groupsDir, id.String()) }

func (d *dataDir) groupFilePath(id engine.UUID) string {
	return filepath.Join(d.groupPath(id), groupFile)
}

// lock creates the directory if needed and locks it.
func (d *dataDir) lock() error {
	if err := storage.MkdirAll(d.fs, d.path, 0o700); err != nil {
		return fmt.Errorf("make the data directory: %w", err)
	}
	if err := d.checkMode(); err != nil {
		return err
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
	return nil
}

// unlock does nothing if this process does not have the lock.
func (d *dataDir) unlock() {
	if d.held != nil {
		_ = d.held.Close() // closing gives the lock back
		d.held = nil
	}
}

func (d *dataDir) checkMode() error {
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
func (d *dataDir) checkWritable() error {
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
	var pe *fs.PathError
	if errors.As(err, &pe) {
		return fmt.Errorf("%s the data directory: %s: %w", verb, above, pe.Err)
	}
	return nil
}

// prepareReplica creates a replica's directory, and returns GroupConfig.FS and GroupConfig.Dir. If
// the replica has run before and its data is gone, it must not start empty under the same id: it no
// longer knows how it has voted.
func (d *dataDir) prepareReplica(record groupRecord) (storage.FS, string, error) {
	if d.volatile {
		return nil, "", nil
	}
	dir := filepath.Join(d.groupPath(record.Group.ID), replicaDir)
	if era := record.Group.Era.ID; record.Started && era == 0 || slices.Contains(record.Ran, era) {
		if err := d.checkEra(record.Group.ID, era); err != nil {
			return nil, "", err
		}
	}
	if err := d.mkdirTraversable(dir); err != nil {
		return nil, "", fmt.Errorf("make the replica's directory: %w", err)
	}
	return d.fs, dir, nil
}

// checkEra returns an error if the directory of an era's engine is gone.
func (d *dataDir) checkEra(group engine.UUID, era uint64) error {
	if d.volatile {
		return nil
	}
	dir := filepath.Join(d.groupPath(group), replicaDir)
	_, err := d.fs.List(replica.EraDir(dir, era))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("its data in %s is gone: it cannot vote in its old place", dir)
	} else if err != nil {
		return fmt.Errorf("read the engine's directory: %w", err)
	}
	return nil
}

// isOtherEra reports whether a name in a replica's directory is that of an era, but of none of the given ones.
func isOtherEra(name string, eras []uint64) bool {
	return replica.IsEraDir(name) && !slices.ContainsFunc(eras, func(id uint64) bool { return name == replica.EraDir(".", id) })
}

// removeEras removes the directories of all eras of a replica but the given ones.
func (d *dataDir) removeEras(dir string, keep []uint64) error {
	entries, err := d.fs.List(dir)
	for _, e := range entries {
		if isOtherEra(e.Name(), keep) {
			err = errors.Join(err, d.fs.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	if err != nil {
		return fmt.Errorf("remove the data of an earlier engine: %w", err)
	}
	return nil
}

// setAside renames the directory of a replica that can never run again, and logs the
// reason. The given suffix becomes part of the new name. If the group is placed on this
// node again, its new replica starts empty.
func (d *dataDir) setAside(g service.GroupInfo, as string, why error) error {
	from := d.groupPath(g.ID)
	if !d.exists(from) {
		return nil
	}
	to := d.unusedName(from + "." + as)
	d.log.Warn("a replica's data is set aside", "group", g.Name, "in", to, "why", why)
	if err := d.renameDurably(from, to); err != nil {
		return fmt.Errorf("set the old data aside: %w", err)
	}
	return nil
}

// removeGroup removes a replica's directory, if there is one. The removal must be durable before the
// catalogue drops the group's tombstone: a replica that came back would add its group again.
func (d *dataDir) removeGroup(id engine.UUID) error {
	if err := d.fs.RemoveAll(d.groupPath(id)); err != nil {
		return err
	}
	if err := d.fs.SyncDir(d.join(groupsDir)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil // the node has never had a replica
}

// mkdirTraversable creates a directory that other users may pass through but not list,
// whatever the umask. Plugin processes, which may run as other users, reach their data through
// this directory.
func (d *dataDir) mkdirTraversable(dir string) error {
	if err := storage.MkdirAll(d.fs, dir, 0o711); err != nil {
		return err
	}
	return d.fs.Chmod(dir, 0o711)
}

// renameDurably renames within one directory.
func (d *dataDir) renameDurably(from, to string) error {
	if err := d.fs.Rename(from, to); err != nil {
		return err
	}
	return d.fs.SyncDir(filepath.Dir(to))
}

// unusedName returns path, with a number at its end if it exists.
func (d *dataDir) unusedName(path string) string {
	name := path
	for i := 2; d.exists(name); i++ {
		name = fmt.Sprintf("%s.%d", path, i)
	}
	return name
}

func (d *dataDir) exists(path string) bool {
	_, err := d.fs.Lstat(path)
	return err == nil
}

// isEmpty reports whether a directory is empty or does not exist.
func (d *dataDir) isEmpty(dir string) bool {
	entries, err := d.fs.List(dir)
	return errors.Is(err, fs.ErrNotExist) || err == nil && len(entries) == 0
}

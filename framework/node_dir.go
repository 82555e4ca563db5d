package framework

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/files/durable"
	"github.com/diarchy/diarchy/internal/files/filelock"
)

// The layout of a data directory:
//
//	lock                    held while a process uses the directory; has its pid
//	node.json               nodeRecord
//	catalogue.json          the newest catalogue seen: the node finds its groups and
//	                        peers in it while the system group is down
//	groups/UUID/group.json  groupRecord
//	groups/UUID/replica/    GroupConfig.Dir of the replica
//	groups/UUID/contradicted.json
//	                        only if the replica must stay closed: see node_contradicted.go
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
)

// nodeRecord says which node a data directory belongs to.
type nodeRecord struct {
	// Format is also the node's feature level. All releases that support this level can
	// read the directory; older releases refuse to start with it.
	Format int           `json:"format"`
	ID     engine.NodeID `json:"id"`
	// Name is set at the node's first start. Cluster is set when the node forms or joins a
	// cluster.
	Name    string      `json:"name,omitempty"`
	Cluster engine.UUID `json:"cluster,omitzero"`
	// System lists the first members of the system group, on founding nodes only.
	System []engine.NodeID `json:"system,omitempty"`
}

// groupRecord describes a replica that this node hosts or used to host.
type groupRecord struct {
	Format int               `json:"format"`
	Group  service.GroupInfo `json:"group"`
	// Created is copied from catalogue.Group.Created.
	Created uint64 `json:"created,omitempty"`
	// Founders are the first members of the group; empty for a replica that joins later.
	Founders []engine.NodeID `json:"founders,omitempty"`
	// Started: the replica has run, so its directory must not be empty.
	Started bool `json:"started,omitempty"`
	// Removed: the replica is no longer a member. Its data is kept, but it is not
	// started.
	Removed bool `json:"removed,omitempty"`
	// Recovered lists the members that the group has after 'diarchy group recover'.
	// Recovered is cleared once the catalogue has the same list.
	Recovered []engine.NodeID `json:"recovered,omitempty"`
	// unreadable: neither group.json nor its copy can be used. The field Group then has at
	// least the group's ID, and more if the stored catalogue knows the group.
	unreadable bool
}

// LoadNodeID returns the id of the node that a data directory belongs to. In a new directory
// it chooses a random id and stores it. While another process uses the directory, the error
// names that process.
func LoadNodeID(dir string) (engine.NodeID, error) {
	lock, err := lockDataDir(dir)
	if err != nil {
		return "", err
	}
	defer lock.release()
	r, err := loadNodeRecord(dir)
	if errors.Is(err, fs.ErrNotExist) {
		r = nodeRecord{Format: dirFormat, ID: engine.NodeID(newUUID().String())}
		err = writeWithCopy(filepath.Join(dir, nodeFile), r)
	}
	return r.ID, err
}

// CheckDataDir returns an error if a node with the given name could not start in a data
// directory. It changes nothing. The directory need not exist yet, and the node may be
// running.
func CheckDataDir(dir, name string) error {
	above := dir // dir, or else its nearest parent that exists
	for !exists(above) && filepath.Dir(above) != above {
		above = filepath.Dir(above)
	}
	verb := "make"
	if above == dir {
		if err := checkDataDir(dir); err != nil {
			return err
		}
		verb = "write to"
	}
	probe, err := os.MkdirTemp(above, ".diarchy-check-")
	if err == nil {
		err = os.Remove(probe)
	}
	var pe *fs.PathError
	if errors.As(err, &pe) {
		return fmt.Errorf("%s the data directory: %s: %w", verb, above, pe.Err)
	}
	r, err := loadNodeRecord(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(err, r.checkName(dir, name))
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// checkName returns an error if the data directory belongs to a node of another name.
func (r nodeRecord) checkName(dir, name string) error {
	if r.Name == "" || r.Name == name {
		return nil
	}
	return engine.ErrConflict.Because("data directory %s belongs to node %q, and this node is configured as %q: set name = %q, or give this node a directory of its own",
		dir, r.Name, name, r.Name)
}

// newUUID returns a random UUID (version 4).
func newUUID() engine.UUID {
	var u engine.UUID
	rand.Read(u[:]) // never fails
	u[6], u[8] = u[6]&0x0f|0x40, u[8]&0x3f|0x80
	return u
}

// dataLock is held by the one process that uses a data directory.
type dataLock struct{ f *filelock.Lock }

// lockDataDir creates the directory if needed and locks it.
func lockDataDir(dir string) (*dataLock, error) {
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("make the data directory: %w", err)
	}
	if err := checkDataDir(dir); err != nil {
		return nil, err
	}
	f, err := filelock.Take(filepath.Join(dir, lockFile), strconv.Itoa(os.Getpid()))
	var held *filelock.HeldError
	switch {
	case errors.As(err, &held):
		return nil, engine.ErrConflict.Because("data directory %s is in use by process %s: stop that one first, or give this node a directory of its own", dir, held.Holder)
	case err != nil:
		return nil, fmt.Errorf("lock the data directory %s: %w", dir, err)
	}
	return &dataLock{f}, nil
}

func checkDataDir(dir string) error {
	info, err := os.Stat(dir)
	switch {
	case err != nil:
		return fmt.Errorf("look at the data directory: %w", err)
	case !info.IsDir():
		return fmt.Errorf("data directory %s is not a directory", dir)
	case info.Mode().Perm()&0o002 != 0 && runtime.GOOS != "windows": // on Windows, the mode says nothing about other users
		return fmt.Errorf("data directory %s may be written by everyone (mode %04o): 'chmod 700 %s'", dir, info.Mode().Perm(), dir)
	}
	return nil
}

// release may be called twice, and on nil.
func (l *dataLock) release() {
	if l != nil && l.f != nil {
		_ = l.f.Close() // closing gives the lock back
		l.f = nil
	}
}

func groupPath(dataDir string, id engine.UUID) string {
	return filepath.Join(dataDir, groupsDir, id.String())
}

// mkdirTraversable creates a directory that other users may pass through but not list,
// whatever the umask. Plugin processes, which may run as other users, reach their data through
// this directory.
func mkdirTraversable(dir string) error {
	if err := durable.MkdirAll(dir, 0o711); err != nil {
		return err
	}
	return os.Chmod(dir, 0o711)
}

// LocalReplica is a replica found in a data directory.
type LocalReplica struct {
	Group service.GroupInfo
	// EngineDir is the engine's own directory.
	EngineDir string
	// Removed: the replica is no longer a member. Its data is kept, but it does not run.
	Removed bool
}

// LocalReplicas lists the replicas in a data directory. It takes no lock and changes
// nothing, so the node may be running. Replicas with a damaged group.json are left out.
// If all are damaged, it returns an error.
func LocalReplicas(dataDir string) ([]LocalReplica, error) {
	if _, err := loadNodeRecord(dataDir); err != nil {
		return nil, fmt.Errorf("%s is not a node's data directory: %w", dataDir, err)
	}
	records, err := loadGroupRecords(dataDir)
	if err != nil {
		return nil, err
	}
	var out []LocalReplica
	for _, r := range records {
		if r.unreadable {
			_, err = loadGroupRecord(dataDir, r.Group.ID)
			continue
		}
		out = append(out, r.local(groupPath(dataDir, r.Group.ID)))
	}
	if len(out) == 0 {
		return nil, err
	}
	return out, nil
}

// LocalReplicaAt returns the replica whose directory contains path, at any depth. It
// changes nothing. Outside any replica's directory the error is fs.ErrNotExist.
func LocalReplicaAt(path string) (LocalReplica, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return LocalReplica{}, err
	}
	for dir := path; ; dir = filepath.Dir(dir) {
		var r groupRecord
		err := durable.ReadJSON(filepath.Join(dir, groupFile), &r)
		switch {
		case err == nil && r.Format == dirFormat && r.Group.ID != (engine.UUID{}):
			return r.local(dir), nil
		case dir == filepath.Dir(dir):
			return LocalReplica{}, fmt.Errorf("%s belongs to no replica of a data directory: %w", path, fs.ErrNotExist)
		case err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR):
			return LocalReplica{}, err
		}
	}
}

func (r groupRecord) local(groupDir string) LocalReplica {
	return LocalReplica{Group: r.Group, EngineDir: filepath.Join(groupDir, replicaDir, "engine"), Removed: r.Removed}
}

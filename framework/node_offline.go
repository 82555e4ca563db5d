package framework

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/storage"
)

// This file has what a program may do with a data directory without opening a node.

// LoadNodeID returns the id of the node that a data directory belongs to. In a new directory
// it chooses a random id and stores it. While another process uses the directory, the error
// names that process.
func LoadNodeID(dir string) (engine.NodeID, error) { return LoadNodeIDOn(storage.OS, dir) }

// LoadNodeIDOn is LoadNodeID for a node with NodeConfig.FS.
func LoadNodeIDOn(fsys storage.FS, dir string) (engine.NodeID, error) {
	d := dataDirAt(fsys, dir, nil)
	if err := d.lock(); err != nil {
		return "", err
	}
	defer d.unlock()
	r, err := d.loadNodeRecord()
	if errors.Is(err, fs.ErrNotExist) {
		r = nodeRecord{Format: dirFormat, ID: engine.NodeID(newUUID().String())}
		err = d.writeNodeRecord(r)
	}
	return r.ID, err
}

// CheckDataDir returns an error if a node with the given name could not start in a data
// directory. It changes nothing. The directory need not exist yet, and the node may be
// running.
func CheckDataDir(dir, name string) error {
	d := dataDirAt(storage.OS, dir, nil)
	if err := d.checkWritable(); err != nil {
		return err
	}
	r, err := d.loadNodeRecord()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(err, r.checkName(dir, name))
}

// LocalReplica is a replica found in a data directory.
type LocalReplica struct {
	Group service.GroupInfo
	// EngineDir is the engine's own directory. During a switch of engines, NextEngineDir is that of the new
	// one, which may not exist yet.
	EngineDir, NextEngineDir string
	// Removed: the replica is no longer a member. Its data is kept, but it does not run.
	Removed bool
}

// LocalReplicas lists the replicas in a data directory. It takes no lock and changes
// nothing, so the node may be running. Replicas with a damaged group.json are left out.
// If all are damaged, it returns an error.
func LocalReplicas(dataDir string) ([]LocalReplica, error) {
	return LocalReplicasOn(storage.OS, dataDir)
}

// LocalReplicasOn is LocalReplicas for a node with NodeConfig.FS.
func LocalReplicasOn(fsys storage.FS, dataDir string) ([]LocalReplica, error) {
	d := dataDirAt(fsys, dataDir, nil)
	if _, err := d.loadNodeRecord(); err != nil {
		return nil, fmt.Errorf("%s is not a node's data directory: %w", dataDir, err)
	}
	records, err := d.loadGroupRecords()
	if err != nil {
		return nil, err
	}
	var out []LocalReplica
	for _, r := range records {
		if r.unreadable {
			_, err = d.loadGroupRecord(r.Group.ID)
			continue
		}
		out = append(out, r.local(d.groupPath(r.Group.ID)))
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
		err := storage.ReadJSON(storage.OS, filepath.Join(dir, groupFile), &r)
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
	dir := filepath.Join(groupDir, replicaDir)
	out := LocalReplica{Group: r.Group, EngineDir: replica.EraDir(dir, r.Group.Era.ID), Removed: r.Removed}
	if w := r.Group.Switch; w != nil {
		out.NextEngineDir = replica.EraDir(dir, w.To.ID)
	}
	return out
}

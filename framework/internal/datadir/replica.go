package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/storage"
)

// This file has what happens to the directory of one replica.

// PrepareReplica creates a replica's directory, and returns GroupConfig.FS and GroupConfig.Dir. If
// the replica has run before and its data is gone, it must not start empty under the same id: it no
// longer knows how it has voted.
func (d *Dir) PrepareReplica(record Record) (storage.FS, string, error) {
	if d.Volatile {
		return nil, "", nil
	}
	dir := d.replicaPath(record.Group.ID)
	if era := record.Group.Era.ID; record.Started && era == 0 && record.FirstEra == 0 || slices.Contains(record.Ran, era) {
		if err := d.CheckEra(record.Group.ID, era); err != nil {
			return nil, "", err
		}
	}
	if err := d.mkdirTraversable(dir); err != nil {
		return nil, "", fmt.Errorf("make the replica's directory: %w", err)
	}
	return d.fs, dir, nil
}

// CheckEra returns an error if the directory of an era's engine is gone.
func (d *Dir) CheckEra(group engine.UUID, era uint64) error {
	if d.Volatile {
		return nil
	}
	dir := d.replicaPath(group)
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

// RemoveOtherEras removes the directories of the eras that a record no longer has.
func (d *Dir) RemoveOtherEras(r Record) error {
	return d.removeEras(d.replicaPath(r.Group.ID), r.eraIDs())
}

func (d *Dir) removeEras(dir string, keep []uint64) error {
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

// SetAside renames the directory of a replica that can never run again, and logs the
// reason. The given suffix becomes part of the new name. If the group is placed on this
// node again, its new replica starts empty.
func (d *Dir) SetAside(g service.GroupInfo, as string, why error) error {
	from := d.GroupPath(g.ID)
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

// RemoveGroup removes a replica's directory, if there is one. The removal must be durable before the
// catalogue drops the group's tombstone: a replica that came back would add its group again.
func (d *Dir) RemoveGroup(id engine.UUID) error {
	_ = d.Discard(id) // if a full disk refuses the new name, the files go under their old one
	if err := errors.Join(d.RemoveDiscarded(), d.fs.RemoveAll(d.GroupPath(id))); err != nil {
		return err
	}
	if err := d.fs.SyncDir(d.join(groupsDir)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil // the node has never had a replica
}

const discardedSuffix = ".deleted"

// Discard takes a replica's directory away in one step. If the group came back to this node after a crash,
// its replica must not start with a part of the files.
func (d *Dir) Discard(id engine.UUID) error {
	return d.fs.Rename(d.GroupPath(id), d.GroupPath(id)+discardedSuffix)
}

// RemoveDiscarded removes what Discard has left.
func (d *Dir) RemoveDiscarded() (err error) {
	for _, id := range d.groupsWithSuffix(discardedSuffix) {
		if err := d.fs.SyncDir(d.join(groupsDir)); err != nil { // the new name must be durable first
			return err
		}
		err = errors.Join(err, d.fs.RemoveAll(d.GroupPath(id)+discardedSuffix))
	}
	return err
}

// Contradiction says that a replica must stay closed, because its group has lost an entry that the
// replica knows to be committed.
type Contradiction struct {
	Incarnation uint32 `json:"incarnation"`
	Cause       string `json:"cause"`
}

// WriteContradiction stores a contradiction durably.
func (d *Dir) WriteContradiction(id engine.UUID, c Contradiction) error {
	return writeJSON(d, filepath.Join(d.GroupPath(id), contradictedFile), c)
}

// ReadContradiction returns fs.ErrNotExist if the replica has none.
func (d *Dir) ReadContradiction(id engine.UUID) (c Contradiction, err error) {
	err = storage.ReadJSON(d.fs, filepath.Join(d.GroupPath(id), contradictedFile), &c)
	return c, err
}

// Has reports whether a group has a directory.
func (d *Dir) Has(id engine.UUID) bool { return d.exists(d.GroupPath(id)) }

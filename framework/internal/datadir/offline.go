package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/storage"
)

// This file has what a program may read without the lock, while the node may be running.

// Readable returns the records that can be read. If there are only others, it returns the error of one.
func (d *Dir) Readable() (out []Record, err error) {
	if _, err := d.loadNodeRecord(); err != nil {
		return nil, fmt.Errorf("%s is not a node's data directory: %w", d.path, err)
	}
	records, err := d.loadGroupRecords()
	if err != nil {
		return nil, err
	}
	for _, r := range records {
		if r.Unreadable {
			_, err = d.ReadGroup(r.Group.ID)
			continue
		}
		out = append(out, r)
	}
	if len(out) == 0 {
		return nil, err
	}
	return out, nil
}

// RecordAbove returns the record and the directory of the group that a real path belongs to, or fs.ErrNotExist.
func RecordAbove(path string) (Record, string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return Record{}, "", err
	}
	for dir := path; ; dir = filepath.Dir(dir) {
		var r Record
		err := storage.ReadJSON(storage.OS, filepath.Join(dir, groupFile), &r)
		switch {
		case err == nil && r.Format == dirFormat && r.Group.ID != (engine.UUID{}):
			return r, dir, nil
		case dir == filepath.Dir(dir):
			return Record{}, "", fmt.Errorf("%s belongs to no replica of a data directory: %w", path, fs.ErrNotExist)
		case err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR):
			return Record{}, "", err
		}
	}
}

// EngineDir returns the directory of an era's engine, given that of the group.
func EngineDir(groupDir string, era uint64) string {
	return replica.EraDir(filepath.Join(groupDir, replicaDir), era)
}

package datadir

import (
	"errors"
	"io/fs"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
)

// SetAsideReplicas returns the paths of a group's replicas that were set aside, or kept by a recovery.
func SetAsideReplicas(d *Dir, group engine.UUID) (paths []string, _ error) {
	entries, err := d.fs.List(d.join(groupsDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), group.String()+".") {
			paths = append(paths, d.join(groupsDir, e.Name()))
		}
	}
	return paths, err
}

// RemoveSetAside durably removes those of the given paths that SetAsideReplicas returns, and returns its other paths. A
// directory first loses its name, so that nobody takes a part of it for a replica.
func RemoveSetAside(d *Dir, group engine.UUID, paths []string) (left []string, _ error) {
	present, err := SetAsideReplicas(d, group)
	if err != nil {
		return nil, err
	}
	for _, path := range present {
		if !slices.Contains(paths, path) || path == d.draftPath(group) { // a draft may be the replica
			left = append(left, path)
			continue
		}
		if !strings.HasSuffix(path, discardedSuffix) {
			doomed := path + discardedSuffix
			if err := errors.Join(d.fs.RemoveAll(doomed), d.renameDurably(path, doomed)); err != nil {
				return nil, err
			}
			path = doomed
		}
		if err := d.fs.RemoveAll(path); err != nil {
			return nil, err
		}
	}
	if err := d.fs.SyncDir(d.join(groupsDir)); !errors.Is(err, fs.ErrNotExist) {
		return left, err
	}
	return left, nil
}

// OldRecoveryArchives returns the files in which the first releases have kept replicas of any group.
func OldRecoveryArchives(d *Dir) (paths []string) {
	names, _ := d.fs.ReadDir(d.join("backups")) // most directories have none
	for _, name := range names {
		if strings.HasPrefix(name, "recover-") {
			paths = append(paths, d.join("backups", name))
		}
	}
	return paths
}

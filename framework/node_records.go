package framework

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/files/durable"
	"github.com/diarchy/diarchy/internal/level"
)

const copySuffix = ".copy"

// writeWithCopy writes a file and its copy. The copy is written first, so it is never older
// than the file.
func writeWithCopy(path string, v any) error {
	for _, p := range []string{path + copySuffix, path} {
		if info, err := os.Lstat(p); err == nil && info.IsDir() {
			_ = os.Remove(p) // remove an empty directory that is in the file's place; if it is not empty, the write fails
		}
		if err := durable.WriteJSON(p, v); err != nil {
			return err
		}
	}
	return nil
}

// readWithCopy reads a file, or its copy if the file is damaged or missing. If both fail,
// the error is about the file.
func readWithCopy[T any](path string, read func(path string) (T, error)) (T, error) {
	v, err := read(path)
	var newer *releaseError
	if err == nil || errors.As(err, &newer) {
		return v, err
	}
	if c, copyErr := read(path + copySuffix); copyErr == nil {
		return c, nil
	}
	return v, err
}

func copyIsEqual(path string) bool {
	a, err := os.ReadFile(path)
	b, copyErr := os.ReadFile(path + copySuffix)
	return err == nil && copyErr == nil && bytes.Equal(a, b)
}

// releaseError says that a file was written by a release with another format.
type releaseError struct {
	path           string
	format, newest int // newest is the newest format that this release reads
}

func (e *releaseError) Error() string {
	return fmt.Sprintf("%s is of format %d, and this release reads format %d: start the node with the release that wrote it, or a newer one", e.path, e.format, e.newest)
}

// checkFormat distinguishes another release's file from a damaged one.
func checkFormat(path string, format int) error {
	switch {
	case format == dirFormat:
		return nil
	case format <= 0:
		return fmt.Errorf("%s is damaged: it does not say its format", path)
	}
	return &releaseError{path, format, dirFormat}
}

// nodeFileLostHelp tells the operator what to do when node.json is lost.
const nodeFileLostHelp = "without it the node has lost its id: restore the file, or move the data directory away, start the node with an empty one, " +
	"and give the new node its old places with 'diarchy group replace GROUP NAME NAME'"

// loadNodeRecord reads node.json. In a new directory the error is fs.ErrNotExist.
func loadNodeRecord(dir string) (nodeRecord, error) {
	path := filepath.Join(dir, nodeFile)
	r, err := readWithCopy(path, readNodeRecord)
	var newer *releaseError
	switch {
	case err == nil || errors.As(err, &newer):
		return r, err
	case errors.Is(err, fs.ErrNotExist) && isEmpty(filepath.Join(dir, groupsDir)):
		return r, err
	case errors.Is(err, fs.ErrNotExist):
		return r, fmt.Errorf("%s is gone, but there are replicas beside it; %s", path, nodeFileLostHelp)
	}
	return r, fmt.Errorf("%w; %s", err, nodeFileLostHelp)
}

func readNodeRecord(path string) (r nodeRecord, err error) {
	if err := durable.ReadJSON(path, &r); err != nil {
		return r, err
	}
	if r.Format > level.Max {
		return r, &releaseError{path, r.Format, level.Max}
	}
	if r.Format < level.Min {
		return r, checkFormat(path, r.Format)
	}
	if _, err := engine.ParseUUID(string(r.ID)); err != nil {
		return r, fmt.Errorf("%s is damaged: id: %w", path, err)
	}
	return r, nil
}

// isEmpty reports whether a directory is empty or does not exist.
func isEmpty(dir string) bool {
	entries, err := os.ReadDir(dir)
	return errors.Is(err, fs.ErrNotExist) || err == nil && len(entries) == 0
}

func writeGroupRecord(dataDir string, r groupRecord) error {
	dir := groupPath(dataDir, r.Group.ID)
	if err := errors.Join(mkdirTraversable(filepath.Dir(dir)), mkdirTraversable(dir)); err != nil {
		return fmt.Errorf("make the group's directory: %w", err)
	}
	r.Format = dirFormat
	return writeWithCopy(filepath.Join(dir, groupFile), r)
}

// loadGroupRecord reads the record of a group's replica from a data directory; nil if
// there is none.
func loadGroupRecord(dataDir string, id engine.UUID) (*groupRecord, error) {
	dir := groupPath(dataDir, id)
	path := filepath.Join(dir, groupFile)
	r, err := readWithCopy(path, func(path string) (groupRecord, error) { return readGroupRecord(path, id) })
	switch {
	case err == nil:
		return &r, nil
	case !errors.Is(err, fs.ErrNotExist):
		return nil, err
	case isEmpty(filepath.Join(dir, replicaDir)):
		return nil, nil // the group's creation was interrupted
	}
	return nil, fmt.Errorf("%s is gone, but the replica's data is still there", path)
}

// readGroupRecord reads one group.json. A zero id accepts the file of any group.
func readGroupRecord(path string, id engine.UUID) (r groupRecord, err error) {
	if err := durable.ReadJSON(path, &r); err != nil {
		return r, err
	}
	if err := checkFormat(path, r.Format); err != nil {
		return r, err
	}
	switch {
	case r.Group.ID == (engine.UUID{}):
		return r, fmt.Errorf("%s is damaged: it names no group", path)
	case id != (engine.UUID{}) && r.Group.ID != id:
		return r, fmt.Errorf("%s belongs to another group, %q (%s): the file or its directory was moved or copied", path, r.Group.Name, r.Group.ID)
	}
	return r, nil
}

// loadGroupRecords reads all group records of a data directory. A record that cannot be
// read is marked as unreadable and does not affect the others.
func loadGroupRecords(dataDir string) ([]groupRecord, error) {
	entries, err := os.ReadDir(filepath.Join(dataDir, groupsDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the groups of the data directory: %w", err)
	}
	var out []groupRecord
	for _, e := range entries {
		id, err := engine.ParseUUID(e.Name())
		if err != nil {
			continue
		}
		r, err := loadGroupRecord(dataDir, id)
		switch {
		case err != nil:
			out = append(out, unreadableRecord(id))
		case r != nil:
			out = append(out, *r)
		}
	}
	return out, nil
}

// unreadableRecord returns a record with only the group's id, which is the directory's
// name.
func unreadableRecord(id engine.UUID) groupRecord {
	return groupRecord{Group: service.GroupInfo{GroupSpec: service.GroupSpec{Name: id.String()}, ID: id}, unreadable: true}
}

// openRecords reads the records of this node's replicas, and repairs a damaged or missing
// file from its copy. The parameter "hosted" is the value of viewRecord.Hosted: if it is
// true, a replica without a record has lost its data.
func (n *Node) openRecords(hosted bool) ([]groupRecord, error) {
	if err := settleRecoveries(n.cfg.DataDir, n.log); err != nil {
		return nil, err
	}
	records, err := loadGroupRecords(n.cfg.DataDir)
	if err != nil {
		return nil, err
	}
	known := map[engine.UUID]bool{}
	for i := range records {
		r := &records[i]
		known[r.Group.ID] = true
		path := filepath.Join(groupPath(n.cfg.DataDir, r.Group.ID), groupFile)
		switch {
		case r.unreadable:
			if g := n.views.get().byID[r.Group.ID]; g != nil {
				r.Group, r.Created = g.GroupInfo, g.Created
			}
		case !copyIsEqual(path):
			if _, err := readGroupRecord(path, r.Group.ID); err != nil {
				n.log.Warn("a damaged file is restored from its copy", "group", r.Group.Name, "err", err)
			}
			if err := writeGroupRecord(n.cfg.DataDir, *r); err != nil {
				n.log.Warn("a replica's file and its copy differ, and could not be rewritten", "group", r.Group.Name, "err", err)
			}
		}
	}
	for _, g := range n.views.get().state.Groups {
		if hosted && !known[g.ID] && slices.Contains(g.Placed, n.cfg.ID) {
			records = append(records, groupRecord{Group: g.GroupInfo, Created: g.Created, Started: true})
		}
	}
	return records, nil
}

// rereadRecord tries again to read a record that was unreadable.
func (r *hosted) rereadRecord() (groupRecord, error) {
	found, err := loadGroupRecord(r.n.cfg.DataDir, r.id)
	if err == nil && found == nil {
		err = fmt.Errorf("%s is gone", filepath.Join(groupPath(r.n.cfg.DataDir, r.id), groupFile))
	}
	if err != nil {
		return groupRecord{}, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.record = *found
	return *found, nil
}

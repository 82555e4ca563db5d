package framework

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/storage"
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

// checkName returns an error if the data directory belongs to a node of another name.
func (r nodeRecord) checkName(dir, name string) error {
	if r.Name == "" || r.Name == name {
		return nil
	}
	return engine.ErrConflict.Because("data directory %s belongs to node %q, and this node is configured as %q: set name = %q, or give this node a directory of its own",
		dir, r.Name, name, r.Name)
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
	// Ran has the IDs of the eras of Group, other than the first, whose engines have run here.
	Ran []uint64 `json:"ran,omitempty"`
	// Entered is the latest era whose seal this replica has seen committed, with its base. A stopped engine
	// cannot tell that, and a recovery must know.
	Entered service.Era `json:"entered,omitzero"`
	// Earlier has the eras that the record has left since the replica last had a snapshot in its own, oldest
	// first. Their directories are still there. See node_earlier.go.
	Earlier []earlierEra `json:"earlier,omitempty"`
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

const copySuffix = ".copy"

// writeWithCopy writes a file and its copy. The copy is written first, so it is never older
// than the file.
func (d *dataDir) writeWithCopy(path string, v any) error {
	for _, p := range []string{path + copySuffix, path} {
		if info, err := d.fs.Lstat(p); err == nil && info.IsDir() {
			_ = d.fs.Remove(p) // remove an empty directory that is in the file's place; if it is not empty, the write fails
		}
		if err := storage.WriteJSON(d.fs, p, v); err != nil {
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

func (d *dataDir) copyIsEqual(path string) bool {
	a, err := storage.ReadFile(d.fs, path)
	b, copyErr := storage.ReadFile(d.fs, path+copySuffix)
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

// claim returns the content of node.json, and an error if the directory belongs to another node. It
// writes the file at the node's first start, and repairs it from its copy.
func (d *dataDir) claim(id engine.NodeID, name string) (nodeRecord, error) {
	r, err := d.loadNodeRecord()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		r = nodeRecord{Format: dirFormat, ID: id}
	case err != nil:
		return r, err
	case r.ID != id:
		return r, engine.ErrConflict.Because("data directory %s belongs to node %s, and this is node %s: give each node a directory of its own", d.path, r.ID, id)
	}
	if err := r.checkName(d.path, name); err != nil {
		return r, err
	}
	named := r.Name != ""
	r.Name = name
	if !named || !d.copyIsEqual(d.join(nodeFile)) {
		if _, err := d.readNodeRecord(d.join(nodeFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			d.log.Warn("a damaged file is restored from its copy", "err", err)
		}
		if err := d.writeNodeRecord(r); err != nil && !named {
			return r, err
		}
	}
	return r, nil
}

func (d *dataDir) writeNodeRecord(r nodeRecord) error { return d.writeWithCopy(d.join(nodeFile), r) }

// loadNodeRecord reads node.json. In a new directory the error is fs.ErrNotExist.
func (d *dataDir) loadNodeRecord() (nodeRecord, error) {
	path := d.join(nodeFile)
	r, err := readWithCopy(path, d.readNodeRecord)
	var newer *releaseError
	switch {
	case err == nil || errors.As(err, &newer):
		return r, err
	case errors.Is(err, fs.ErrNotExist) && d.isEmpty(d.join(groupsDir)):
		return r, err
	case errors.Is(err, fs.ErrNotExist):
		return r, fmt.Errorf("%s is gone, but there are replicas beside it; %s", path, nodeFileLostHelp)
	}
	return r, fmt.Errorf("%w; %s", err, nodeFileLostHelp)
}

func (d *dataDir) readNodeRecord(path string) (r nodeRecord, err error) {
	if err := storage.ReadJSON(d.fs, path, &r); err != nil {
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

func (d *dataDir) writeGroupRecord(r groupRecord) error {
	dir := d.groupPath(r.Group.ID)
	if err := errors.Join(d.mkdirTraversable(filepath.Dir(dir)), d.mkdirTraversable(dir)); err != nil {
		return fmt.Errorf("make the group's directory: %w", err)
	}
	r.Format = dirFormat
	return d.writeWithCopy(filepath.Join(dir, groupFile), r)
}

// loadGroupRecord reads the record of a group's replica from a data directory; nil if
// there is none.
func (d *dataDir) loadGroupRecord(id engine.UUID) (*groupRecord, error) {
	dir := d.groupPath(id)
	r, err := d.readGroupRecordIn(dir, id)
	switch {
	case err == nil:
		return &r, nil
	case !errors.Is(err, fs.ErrNotExist):
		return nil, err
	case d.isEmpty(filepath.Join(dir, replicaDir)):
		return nil, nil // the group's creation was interrupted
	}
	return nil, fmt.Errorf("%s is gone, but the replica's data is still there", d.groupFilePath(id))
}

// readGroupRecordIn reads the group.json in a directory, or its copy.
func (d *dataDir) readGroupRecordIn(dir string, id engine.UUID) (groupRecord, error) {
	return readWithCopy(filepath.Join(dir, groupFile), func(path string) (groupRecord, error) { return d.readGroupRecord(path, id) })
}

// readGroupRecord reads one group.json. A zero id accepts the file of any group.
func (d *dataDir) readGroupRecord(path string, id engine.UUID) (r groupRecord, err error) {
	if err := storage.ReadJSON(d.fs, path, &r); err != nil {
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
func (d *dataDir) loadGroupRecords() ([]groupRecord, error) {
	entries, err := d.fs.List(d.join(groupsDir))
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
		r, err := d.loadGroupRecord(id)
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
func (d *dataDir) openRecords(self engine.NodeID, v *view.View, hosted bool) ([]groupRecord, error) {
	if err := d.settleRecoveries(); err != nil {
		return nil, err
	}
	records, err := d.loadGroupRecords()
	if err != nil {
		return nil, err
	}
	known := map[engine.UUID]bool{}
	for i := range records {
		r := &records[i]
		known[r.Group.ID] = true
		path := d.groupFilePath(r.Group.ID)
		switch {
		case r.unreadable:
			if g := v.ByID[r.Group.ID]; g != nil {
				r.Group, r.Created = g.GroupInfo, g.Created
			}
		case !d.copyIsEqual(path):
			_, err := d.readGroupRecord(path, r.Group.ID)
			interrupted := errors.Is(err, fs.ErrNotExist) && d.isEmpty(filepath.Join(d.groupPath(r.Group.ID), replicaDir))
			switch {
			case err == nil || interrupted: // a creation writes the copy first
			case errors.Is(err, fs.ErrNotExist): // perhaps a full disk had room only for the copy
				d.log.Warn("a missing file is restored from its copy", "group", r.Group.Name, "err", err)
			default:
				d.log.Warn("a damaged file is restored from its copy", "group", r.Group.Name, "err", err)
			}
			if err := d.writeGroupRecord(*r); err != nil {
				d.log.Warn("a replica's file and its copy differ, and could not be rewritten", "group", r.Group.Name, "err", err)
			}
		}
	}
	for _, g := range v.State.Groups {
		if hosted && !known[g.ID] && slices.Contains(g.Placed, self) {
			records = append(records, groupRecord{Group: g.GroupInfo, Created: g.Created, Started: true, Ran: []uint64{g.Era.ID}})
		}
	}
	return records, nil
}

// viewRecord is the content of catalogue.json.
type viewRecord struct {
	Format      int    `json:"format"`
	Incarnation uint32 `json:"incarnation"`
	// Hosted: when this file was written, each replica that State places on this node had a
	// group.json. If a replica's group.json is missing now, the replica has lost its data
	// and must not start empty.
	Hosted bool            `json:"hosted,omitempty"`
	State  json.RawMessage `json:"state"`
}

// loadView reads the stored catalogue. It is only a cache, so an unreadable file counts as a
// missing one, for which the view is nil. The second result is viewRecord.Hosted.
func (d *dataDir) loadView(cluster engine.UUID) (v *view.View, hosted bool) {
	r, err := d.readViewRecord()
	if err != nil || r.Format != dirFormat {
		return nil, false
	}
	s, err := catalogue.Decode(r.State)
	if err != nil || s.Cluster != (engine.UUID{}) && s.Cluster != cluster {
		d.log.Warn("the stored catalogue cannot be used", "err", err)
		return nil, false
	}
	return view.New(r.Incarnation, s), r.Hosted
}

func (d *dataDir) readViewRecord() (r viewRecord, err error) {
	err = storage.ReadJSON(d.fs, d.join(catalogueFile), &r)
	return r, err
}

func (d *dataDir) storeView(v *view.View) error {
	b, err := json.Marshal(v.State)
	if err != nil {
		return fmt.Errorf("encode the catalogue: %w", err)
	}
	return storage.WriteJSON(d.fs, d.join(catalogueFile), viewRecord{Format: dirFormat, Incarnation: v.Incarnation, Hosted: true, State: b})
}
